import { Succession, type SuccessionDeps } from "../../successor/succession.ts";
import { problem, type SuccessorStatus } from "../../successor/successor-status.ts";
import type { EpochWriter } from "../epoch-writer.ts";
import type { MemberConfig } from "../member-config.ts";
import type { MemberDeps, Replication } from "../member-deps.ts";

interface Context {
  readonly config: MemberConfig;
  readonly deps: MemberDeps;
}

/** Undefined: this primary names no successor. Call it right after the claim. */
export function makeSuccession(
  { config, deps, replication }: Context & { readonly replication: Replication },
  writer: EpochWriter,
  mayName: SuccessionDeps["mayName"],
): Succession | undefined {
  const { peers: network, election } = deps;
  const { pieces } = writer;
  if (network === undefined || pieces === undefined || config.successor.detectionMs === 0)
    return undefined;
  const { slot } = writer.position;
  return new Succession(config.successor, {
    ...deps,
    cluster: replication.reader.cluster.uid,
    network,
    writer,
    pieces,
    mayName,
    isOfMember: (connection, signal) =>
      replication.standbyAnswers.takeProof(slot, connection, signal),
    onGrant: () => election.durable(),
  });
}

/** Undefined: this member's settings allow a successor. */
export function withoutSuccessor({ config, deps }: Context): SuccessorStatus | undefined {
  if (config.successor.detectionMs === 0) return { problem: problem("Disabled") };
  return deps.peers === undefined ? { problem: problem("NoPeerAddress") } : undefined;
}
