import type { Clock } from "../../../../sidecar/src/base/clock.ts";
import { canTakeOver, primaryOf, type Member } from "../../members/member.ts";
import { nothing, wait, type Action } from "../action.ts";
import { isOnGoodNode } from "../switchover.ts";

/** In an outage of the whole bucket, members notice its start and its end within this time. */
const CUT_OFF_MS = 15_000;

/**
 * Ends a primary that alone can't reach the bucket, for example because its zone has lost its
 * gateway. It keeps its Lease, and it can't hand over, because a release is an entry of the log.
 * Only if acknowledged writes wait for the bucket is it certain that none of them is lost.
 */
export class CutOffPrimary {
  readonly #clock: Pick<Clock, "monotonicMs">;
  #since: { readonly epoch: number; readonly ms: number } | undefined;

  constructor(clock: Pick<Clock, "monotonicMs">) {
    this.#clock = clock;
  }

  /** Call it once in each reconciliation. */
  actionFor(members: readonly Member[]): Action {
    const primary = primaryOf(members);
    const reader = members.find(canReplace);
    if (primary?.report === undefined || reader === undefined || !isCutOff(primary)) {
      this.#since = undefined;
      return nothing;
    }
    const [{ epoch }, ms] = [primary.report, this.#clock.monotonicMs()];
    if (this.#since?.epoch !== epoch) this.#since = { epoch, ms };
    const state = `${primary.name} can't reach the bucket, but ${reader.name} can`;
    if (ms - this.#since.ms < CUT_OFF_MS)
      return wait(
        "Updating",
        `${state}. Its pod is replaced after ${CUT_OFF_MS / 1000} s of this.`,
      );
    // With a grace period it would keep the Lease while it tries to upload.
    const message = `${state}. Replacing its pod, so that a standby takes over.`;
    return { type: "DeletePod", pod: primary.name, force: true, message };
  }
}

function isCutOff(primary: Member): boolean {
  const { bucketError, acknowledgedWrites } = primary.report ?? {};
  return bucketError !== undefined && acknowledgedWrites?.durable === true;
}

function canReplace(member: Member): boolean {
  return canTakeOver(member) && !member.hasError && isOnGoodNode(member);
}
