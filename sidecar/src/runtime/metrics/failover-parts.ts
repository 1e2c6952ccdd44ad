import type { FailoverRecord } from "../../member/status/failover-record.ts";

/**
 * Returns the phases of a takeover in order, each with its duration in milliseconds. Phases that
 * were not measured are left out.
 */
export function failoverParts(record: FailoverRecord): [part: string, ms: number][] {
  const { detectMs, leaseMs, drainMs, claimMs, openMs, firstWriteMs } = record;
  const parts: [string, number | undefined][] = [
    ["detect", detectMs],
    ["lease", leaseMs],
    ["drain", drainMs],
    ["claim", claimMs],
    ["open", openMs],
    ["firstWrite", firstWriteMs],
  ];
  return parts.flatMap(([part, ms]): [string, number][] => (ms === undefined ? [] : [[part, ms]]));
}
