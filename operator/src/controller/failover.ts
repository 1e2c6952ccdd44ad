import { phasesOf } from "../../../api/src/takeover.ts";
import type { Status } from "../../../crds/src/index.ts";
import type { Member } from "../members/member.ts";

type Failover = NonNullable<Status["lastFailover"]>;

/** Why a member became primary, as its sidecar reports it. */
const causes: Readonly<Record<string, { readonly text: string; readonly unplanned: boolean }>> = {
  EmptyHistory: { text: "it is the first primary", unplanned: false },
  Released: { text: "the previous primary stepped down", unplanned: false },
  OwnEpoch: { text: "it returned before another member took over", unplanned: false },
  LeaseExpired: { text: "the lease of the previous primary expired", unplanned: true },
  Evidence: { text: "the pod of the previous primary was gone", unplanned: true },
  PrimarySilent: { text: "the previous primary no longer pinged its successor", unplanned: true },
};

/** Whether the status shows that any member has ever been primary. False for a new cluster. */
export function hasHadPrimary(status: Status | undefined): boolean {
  return (status?.epoch ?? status?.lastFailover) !== undefined;
}

/** Whether the primary changed because the previous one was lost. False for an unknown cause. */
export function isUnplanned({ cause }: Failover): boolean {
  return causes[cause]?.unplanned === true;
}

/**
 * Says why the primary changed, in words that follow "because". An unknown cause stays as it is.
 */
export function causeText({ cause }: Failover): string {
  return causes[cause]?.text ?? cause;
}

/**
 * Builds `status.lastFailover` from the latest change of primary that any member reports. If the
 * previous status has a later change, it returns that, because a member that has restarted may know
 * only an earlier one.
 */
export function latestFailover(
  members: readonly Member[],
  before: Status | undefined,
): Failover | undefined {
  const [last] = members
    .flatMap(({ report }) => report?.lastFailover ?? [])
    .toSorted((a, b) => b.epoch - a.epoch);
  const known = before?.lastFailover;
  if (last === undefined || (known !== undefined && known.epoch > last.epoch)) return known;

  return {
    ...(last.from === undefined ? {} : { from: last.from }),
    to: last.to,
    cause: last.cause,
    epoch: last.epoch,
    time: new Date(last.atWallMs).toISOString(),
    milliseconds: phasesOf(last),
  };
}
