/**
 * Lets a primary that hands over find out where its clients can go. It reads the log until another
 * member has claimed, and asks that member to say when its master serves.
 *
 * A member passes clients only to one that has served in a later epoch than its own last one, so
 * they can't go in a circle.
 */
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { pause } from "../../base/concurrency/scope.ts";
import { hasCode, messageOf } from "../../base/errors.ts";
import type { PeerEndpoint } from "../../base/peer-network.ts";
import type { Position, ReadEntry } from "../../log/format/entry.ts";
import type { MemberConfig } from "../member-config.ts";
import type { MemberDeps, Replication } from "../member-deps.ts";
import { askPrimary } from "../successor/probe-primary.ts";
import type { ProxyAddresses } from "../successor/peer-messages.ts";

/** The pause between two looks grows from the first value to the second. */
const POLL_MS_MIN = 20;
const POLL_MS_MAX = 250;
/** The time limit of one question to the new primary. */
const STEP_MS = 2000;
/** How long a member that stops waits for a claim. All members may be stopping together. */
const STOPPING_CLAIM_MS = 3000;

/** A member whose master serves after a handover. */
export interface NextPrimary {
  readonly member: string;
  /** Where it listens for other members, as `host:port`. */
  readonly peerAddress: string;
  readonly proxies: ProxyAddresses;
}

export interface NextPrimaryDeps {
  readonly config: Pick<MemberConfig, "member" | "leaseMs">;
  readonly deps: Pick<MemberDeps, "clock" | "logger" | "peers">;
  readonly reader: Pick<Replication["reader"], "next">;
  /** Returns whether this member has been told to stop. */
  readonly isStopping: () => boolean;
}

/** What the log has shown since the end of a term. Times are monotonic. */
interface Sequel {
  position: Position;
  /** When the newest entry was read, or else when the search began. */
  readMs: number;
  /** The newest claim, unless its epoch has been released. */
  claim: ReadEntry["header"] | undefined;
  /** When that claim was read, or its writer last accepted a question. */
  reachedMs: number;
  /** The last release wants this member to take over again. */
  isRecalled: boolean;
}

/**
 * Waits until another member serves after the entry at `position`, and returns it. It follows
 * failed terms to the next one, and waits for as long as a master is starting.
 *
 * Returns undefined if `signal` aborts, if nothing happens for two leases, or if the new primary
 * can't be asked. Never rejects.
 */
export async function findNextPrimary(
  context: NextPrimaryDeps,
  position: Position,
  signal: AbortSignal,
): Promise<NextPrimary | undefined> {
  const { clock, logger } = context.deps;
  const startMs = clock.monotonicMs();
  const sequel: Sequel = {
    position,
    readMs: startMs,
    claim: undefined,
    reachedMs: startMs,
    isRecalled: false,
  };

  while (!signal.aborted && !isHopeless(context, sequel)) {
    const entry = await readNext(context, sequel, signal);
    const { writer, settings, epoch = 0 } = sequel.claim ?? {};
    if (writer?.member === context.config.member) {
      sequel.reachedMs = clock.monotonicMs();
    } else if (writer !== undefined) {
      const peer = settings?.peer;
      const answer = peer === undefined ? "Declined" : await ask(context, peer, epoch, signal);
      if (typeof answer !== "string") {
        return { member: writer.member, peerAddress: peer?.address ?? "", proxies: answer };
      }

      if (answer === "Starting") sequel.reachedMs = clock.monotonicMs();
      // A member that can't be reached may be lost, unless the log shows that it is alive.
      const isAlive = answer === "Declined" || entry !== undefined;
      if (isAlive && clock.monotonicMs() - sequel.reachedMs > STEP_MS) {
        const message = `Can't pass clients to ${writer.member}. Check its peer.address and its version`;
        logger.warn({ to: writer.member }, message);
        return undefined;
      }
    }

    if (entry !== undefined) continue;
    const pauseMs = (clock.monotonicMs() - startMs) / 20;
    await pause(clock, Math.min(Math.max(pauseMs, POLL_MS_MIN), POLL_MS_MAX), signal);
  }
  return undefined;
}

/** Returns whether no other member is likely to serve soon. */
function isHopeless({ config, deps, isStopping }: NextPrimaryDeps, sequel: Sequel): boolean {
  const quietMs = deps.clock.monotonicMs() - Math.max(sequel.readMs, sequel.reachedMs);
  const isOwnClaim = sequel.claim?.writer.member === config.member;
  if (isOwnClaim && isStopping()) return true;
  if (!isStopping() || sequel.claim !== undefined) return quietMs > 2 * config.leaseMs;
  return sequel.isRecalled || quietMs > STOPPING_CLAIM_MS;
}

/** Reads the log's next entry, records it in `sequel` and returns it. Only logs errors. */
async function readNext(
  { config, deps, reader }: NextPrimaryDeps,
  sequel: Sequel,
  signal: AbortSignal,
): Promise<ReadEntry | undefined> {
  const { clock, logger } = deps;
  const limit = { clock, ms: config.leaseMs, signal, what: "a read of the log" };
  const entry = await withDeadline(limit, (inner) => reader.next(sequel.position, inner)).catch(
    (error: unknown) => {
      logger.debug({ err: error }, `Can't look for the next primary: ${messageOf(error)}`);
    },
  );
  if (entry === undefined) return undefined;

  const { header, operations } = entry;
  sequel.position = entry.position;
  sequel.readMs = clock.monotonicMs();
  if (header.kind === "claim") {
    sequel.claim = header;
    sequel.reachedMs = sequel.readMs;
  } else if (header.kind === "release" || header.by !== undefined) {
    sequel.claim = undefined;
    sequel.isRecalled = operations.some(
      (each) => each.type === "handover" && each.to === config.member,
    );
  }
  return entry;
}

/** Asks the primary of `epoch` to answer once its master serves, and waits a while for that. */
async function ask(
  { deps: { clock, peers } }: NextPrimaryDeps,
  to: PeerEndpoint,
  epoch: number,
  signal: AbortSignal,
): Promise<ProxyAddresses | "Starting" | "Declined" | "Unreachable"> {
  let isConnected = false;
  try {
    const answer = await withDeadline(
      { clock, ms: STEP_MS, signal, what: "the question" },
      async (inner) => {
        const connection = await peers?.connect(to, inner);
        isConnected = connection !== undefined;
        return connection && (await askPrimary(connection, { type: "AwaitServing", epoch }, inner));
      },
    );
    return answer?.type === "Serving" ? answer.proxies : "Declined";
  } catch (error) {
    return isConnected && hasCode(error, "DeadlineExceeded") ? "Starting" : "Unreachable";
  }
}
