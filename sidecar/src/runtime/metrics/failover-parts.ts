import type { FailoverRecord } from "../../member/status/failover-record.ts";

/** The known phases of a promotion in order, with their duration in milliseconds. */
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
