import type { Requests } from "../../../../api/src/status.ts";

/** The prices of requests to S3 Standard in us-east-1. */
const USD_PER_MILLION = { puts: 5, gets: 0.4 };

/** How to lower the number of requests, by `cause`. */
const ADVICE: Readonly<Record<string, string>> = {
  Barriers:
    "Barriers wait for uploads. With `barrier.waitFor: Standby`, one upload per `wal.maxDelay` is enough.",
  NoTails:
    "Barriers wait for uploads. Far fewer uploads are needed once there is a successor with a tail.",
  Wal: "A longer `wal.maxDelay` means fewer requests, but keeps new writes out of the bucket for longer.",
  Idle: "A longer `failover.leaseDuration` means fewer requests, but delays a failover without a successor.",
};

/** The requests to the bucket per month, summed over the `members` that have reported any. */
export interface ClusterRequests extends Requests {
  readonly members: number;
}

/**
 * Adds up the requests to the bucket that the members report. Undefined if no member has reported
 * any.
 */
export function sumRequests(all: readonly (Requests | undefined)[]): ClusterRequests | undefined {
  const known = all.filter((each) => each !== undefined);
  if (known.length === 0) return undefined;
  return {
    members: known.length,
    puts: known.reduce((sum, { puts }) => sum + puts, 0),
    gets: known.reduce((sum, { gets }) => sum + gets, 0),
    cause: known.find(({ cause }) => cause !== undefined)?.cause,
  };
}

/** Estimates what the requests cost in US dollars, at S3's list prices. */
export function estimatedCostUsd({ puts, gets }: Requests): number {
  return (puts * USD_PER_MILLION.puts + gets * USD_PER_MILLION.gets) / 1e6;
}

/** Builds the rows of a status that say what the requests cost, and what would lower them. */
export function requestsRows<Label extends string>(
  label: Label,
  requests: ClusterRequests | undefined,
): [label: Label | "", value: string][] {
  if (requests === undefined) return [];
  const { members, puts, gets, cause = "" } = requests;
  const counts = `${rounded(puts / 1e6)} million write and ${rounded(gets / 1e6)} million read requests`;
  const from = members === 1 ? "1 member" : `${members} members`;
  const text = `${counts} a month from ${from} at the present rate, about ${rounded(estimatedCostUsd(requests))} USD on S3`;
  const advice = ADVICE[cause];
  if (advice === undefined) return [[label, text]];
  return [
    [label, text],
    ["", advice],
  ];
}

/** Formats a number with one decimal if it is below 10, and otherwise with none. */
function rounded(value: number): string {
  return value.toFixed(value < 10 ? 1 : 0);
}
