import type { Clock } from "../../../../sidecar/src/base/clock.ts";
import { bucketFailure } from "../../../../api/src/problems.ts";
import { canTakeOver, primaryOf, type Member } from "../../members/member.ts";
import { wait, type Action } from "../action.ts";

/** An idle standby reads the log at least twice in this part of a lease. */
const READ_OF_LEASE = 1 / 3;
/** After an outage of the whole bucket, the primary's next attempt ends within this time. */
const RETRY_SECONDS = 10;
/** If the next primary fails too, the cause was not its place. */
const AGAIN_MS = 600_000;

/**
 * Ends a primary that alone can't reach the bucket, for example because its zone has lost its
 * gateway. It keeps its Lease, and it can't hand over, because a release is an entry of the log
 * (docs/decisions/0041).
 */
export class PrimaryWithoutBucket {
  readonly #clock: Pick<Clock, "monotonicMs">;
  #since: { readonly epoch: number; readonly ms: number } | undefined;
  #ended: { readonly epoch: number; readonly ms: number } | undefined;

  constructor(clock: Pick<Clock, "monotonicMs">) {
    this.#clock = clock;
  }

  /** Call it once in each reconciliation. Undefined: the primary has the bucket, or must stay. */
  actionFor(members: readonly Member[], leaseSeconds: number): Action | undefined {
    const primary = primaryOf(members);
    const readSeconds = leaseSeconds * READ_OF_LEASE;
    const reader = members.find((member) => canReplace(member, readSeconds));
    if (primary?.report === undefined || reader === undefined || !isWithoutBucket(primary)) {
      this.#since = undefined;
      return undefined;
    }
    const [{ epoch }, ms] = [primary.report, this.#clock.monotonicMs()];
    const ended = this.#ended;
    if (ended !== undefined && ended.epoch !== epoch && ms - ended.ms < AGAIN_MS) return undefined;
    if (this.#since?.epoch !== epoch) this.#since = { epoch, ms };
    const state = `${primary.name} can't reach the bucket, but ${reader.name} can`;
    const seconds = Math.ceil(readSeconds) + RETRY_SECONDS;
    if (ms - this.#since.ms < seconds * 1000)
      return wait("Updating", `${state}. Its pod is replaced if that lasts for ${seconds} s.`);
    this.#ended = { epoch, ms };
    const message = `${state}. Replacing its pod, so that a standby takes over.`;
    // It keeps the Lease while it tries to upload. Without a kubelet, it stops once its pod is gone.
    const graceSeconds = primary.nodeFailure === undefined ? 1 : 0;
    return { type: "DeletePod", pod: primary.name, graceSeconds, message };
  }
}

/** Without `durable`, a failover could lose writes that the master has acknowledged. */
function isWithoutBucket({ report }: Member): boolean {
  return (
    bucketFailure(report?.problems) !== undefined && report?.acknowledgedWrites?.durable === true
  );
}

/** A standby reports an error only after several timeouts, so only a recent read counts. */
function canReplace(member: Member, readSeconds: number): boolean {
  const { logReadSecondsAgo = Infinity } = member.report ?? {};
  return canTakeOver(member) && !member.hasError && logReadSecondsAgo <= readSeconds;
}
