import type { Position } from "../../log/format/entry.ts";
import { Succession, type SuccessionDeps } from "../successor/succession.ts";
import { problem, type SuccessorStatus } from "../successor/successor-status.ts";
import type { EpochWriter } from "./epoch-writer.ts";
import type { MemberConfig } from "../member-config.ts";
import type { MemberDeps, Replication } from "../member-deps.ts";

interface Context {
  readonly config: MemberConfig;
  readonly deps: MemberDeps;
}

interface TermOfSuccession {
  readonly writer: EpochWriter;
  readonly claim: Position;
  readonly isBarrierSlow: boolean;
  endIfAssertionFailed(error: unknown): void;
  lose(reason: string, cause: unknown): void;
}

/**
 * Creates the `Succession` with which a primary names and pings its successor, without starting it.
 * Returns undefined if successors are turned off, or the member has no peer address.
 */
export function makeSuccession(
  { config, deps, replication }: Context & { readonly replication: Replication },
  term: TermOfSuccession,
  { mayName, mayRenew }: Pick<SuccessionDeps, "mayName" | "mayRenew">,
): Succession | undefined {
  const { peers: network, election } = deps;
  const { writer, claim } = term;
  const { pieces } = writer;
  if (network === undefined || pieces === undefined || config.successor.detectionMs === 0) {
    return undefined;
  }
  return new Succession(config.successor, {
    ...deps,
    cluster: replication.reader.cluster.uid,
    network,
    writer,
    pieces,
    mayName,
    mayRenew,
    isOfMember: (connection, signal) =>
      replication.standbyAnswers.takeProof(claim.slot, connection, signal),
    isProtected: () => deps.hooks?.protectsWrites?.() === true,
    untilClientsServed: deps.hooks?.untilClientsServed,
    isBlocked: () => term.isBarrierSlow,
    onError: (error) => term.endIfAssertionFailed(error),
    giveWay: (reason) => term.lose(reason, writer.lastError),
    onGrant: () => election.updateDeadlines(),
  });
}

/** Returns a status that says which setting rules out a successor, or undefined if none does. */
export function disabledSuccessorStatus({ config, deps }: Context): SuccessorStatus | undefined {
  if (config.successor.detectionMs === 0) return { problem: problem("Disabled") };
  return deps.peers === undefined ? { problem: problem("NoPeerAddress") } : undefined;
}
