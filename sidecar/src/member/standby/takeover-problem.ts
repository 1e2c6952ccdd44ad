import type { Clock } from "../../base/clock.ts";
import { explained, hasCode } from "../../base/errors.ts";
import type { Problems } from "../../base/problems.ts";
import { whyNotCandidate, type CandidateFacts } from "../rules/takeover.ts";

/** In a pod, the master's container and the watchdog start within this time after the sidecar. */
const STARTING_MS_MAX = 15_000;

/** Lists why a standby can't take over, unless that is usual for one that starts or catches up. */
export function watchTakeover(
  problems: Problems,
  clock: Clock,
  factsNow: () => CandidateFacts,
): void {
  let startingSinceMs: number | undefined;
  problems.watch("Takeover", () => {
    const facts = factsNow();
    const why = whyNotCandidate(facts);
    const nowMs = clock.monotonicMs();
    const isStarting = hasCode(why, "MasterNotHeld", "WatchdogUnavailable", "AdoptionPending");
    startingSinceMs = isStarting ? (startingSinceMs ?? nowMs) : undefined;
    if (nowMs - (startingSinceMs ?? -Infinity) < STARTING_MS_MAX) return undefined;
    // These may take long with a large database. If they last because of an error, that is listed.
    if (why === undefined || hasCode(why, "StandbyStarting", "LogUnread", "MasterLoading"))
      return undefined;
    return why === facts.pause ? why : explained("This member can't become primary", why);
  });
}
