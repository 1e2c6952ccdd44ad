import { firstError } from "../../../api/src/problems.ts";
import { newestEpoch, presumedPrimary, primaryOf, type Member } from "../members/member.ts";
import type { Action } from "./action.ts";

interface Requested {
  readonly target: string;
  readonly requestedAt?: string | undefined;
}

/**
 * Finds out that the switchover of the spec has failed: a later epoch has another primary than the
 * target. Each attempt interrupts the service, so the operator makes no second one.
 */
export class SwitchoverAttempt {
  #attempt: (Requested & { readonly epoch: number }) | undefined;

  /** Call it with the action that is carried out. */
  note(requested: Requested | undefined, action: Action, members: readonly Member[]): void {
    if (action.type === "Switchover" && action.target === requested?.target)
      this.#attempt = { ...requested, epoch: newestEpoch(members) };
  }

  /** `requested`: undefined once the status has its result. */
  errorOf(requested: Requested | undefined, members: readonly Member[]): string | undefined {
    if (
      requested?.target !== this.#attempt?.target ||
      requested?.requestedAt !== this.#attempt?.requestedAt
    )
      this.#attempt = undefined;
    const primary = presumedPrimary(members);
    if (this.#attempt === undefined || primary === undefined) return undefined;
    const { target, epoch } = this.#attempt;
    if (primary.name === target || newestEpoch(members) <= epoch) return undefined;
    const cause = firstError(
      members.find(({ name }) => name === target)?.report?.problems,
    )?.message;
    const what = `${target} did not take over, and ${primary.name} is primary.`;
    return cause === undefined ? what : `${what} ${target} reports: ${cause}`;
  }
}

/**
 * Remembers a switchover that went back to the old primary, until the target's pod is replaced.
 * Otherwise a rollout would hand over to a template whose master doesn't start, again and again.
 * The first failure doesn't count: a slow node or API server may have caused it.
 */
export class FailedTarget {
  #attempt: { readonly from: string; readonly epoch: number; readonly to: Member } | undefined;
  /** The UID of the pod to which the attempt before it has failed. */
  #failedBefore: string | undefined;

  /** Call it with the action that is carried out. */
  note(action: Action, members: readonly Member[]): void {
    if (action.type !== "Switchover") return;
    this.#failedBefore = this.#failedIn(members)?.pod.metadata?.uid ?? this.#failedBefore;
    const { name: from, report } = primaryOf(members) ?? {};
    const to = members.find(({ name }) => name === action.target);
    if (from !== undefined && report?.epoch !== undefined && to !== undefined)
      this.#attempt = { from, epoch: report.epoch, to };
  }

  nameIn(members: readonly Member[]): string | undefined {
    const failed = this.#failedIn(members);
    return failed?.pod.metadata?.uid === this.#failedBefore ? failed?.name : undefined;
  }

  #failedIn(members: readonly Member[]): Member | undefined {
    if (this.#attempt === undefined) return undefined;
    const { from, epoch, to } = this.#attempt;
    const primary = primaryOf(members);
    // The next epoch is the target's.
    if (primary?.name !== from || (primary.report?.epoch ?? 0) < epoch + 2) return undefined;
    const now = members.find(({ name }) => name === to.name);
    return now?.pod.metadata?.uid === to.pod.metadata?.uid ? now : undefined;
  }
}
