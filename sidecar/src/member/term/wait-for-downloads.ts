import type { Clock } from "../../base/clock.ts";
import type { ConnectedStandby } from "../successor/connected-standby.ts";

const POLL_MS = 50;

/**
 * Resolves when each connected standby has the uploads up to `slot`, or has made no progress for
 * `stalledMs`. Rejects with the signal's reason.
 */
export async function waitForDownloads(
  deps: { readonly clock: Clock; readonly standbys: () => readonly ConnectedStandby[] },
  { slot, stalledMs }: { readonly slot: number; readonly stalledMs: number },
  signal: AbortSignal,
): Promise<void> {
  const { clock, standbys } = deps;
  const sinceMs = clock.monotonicMs();
  const isDownloading = ({ downloads }: ConnectedStandby): boolean =>
    downloads.slot < slot &&
    clock.monotonicMs() - Math.max(sinceMs, downloads.changedMs) < stalledMs;
  while (standbys().some(isDownloading)) await clock.sleep(POLL_MS, signal);
}
