import type { Clock } from "../../base/clock.ts";
import { errorWithContext, hasCode } from "../../base/errors.ts";
import type { Problems } from "../../base/problems.ts";
import { whyNotCandidate, type CandidateFacts } from "../rules/takeover.ts";

/** In a pod, the master's container and the watchdog start within this time after the sidecar. */
const STARTING_MS_MAX = 15_000;

/**
 * Registers a watcher that reports a `Takeover` problem while this standby can't take over. It
 * leaves out the reasons that are normal while a standby starts or catches up.
 */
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

    // These states may take long with a large database. If an error prolongs them, that error is
    // reported as a problem of its own.
    if (why === undefined || hasCode(why, "StandbyStarting", "LogUnread", "MasterLoading")) {
      return undefined;
    }
    // So may a pull, and the wait for another standby's new pod.
    if (hasCode(why, "ImageNotPulled", "InputsOutdated") && why.details?.["isExpected"] === true) {
      return undefined;
    }
    return why === facts.pause ? why : errorWithContext("This member can't become primary", why);
  });
}
