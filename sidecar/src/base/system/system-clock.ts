import { existsSync } from "node:fs";
import { clearTimeout, setTimeout } from "node:timers";
import { BootTimeClock, type RunningClock } from "./boot-time-clock.ts";
import { uptimeHundredths } from "./uptime.ts";

/** Node's own clock and timers, which stand still while the machine is suspended. */
const runningClock: RunningClock = {
  monotonicMs: () => performance.now(),
  // oxlint-disable-next-line no-restricted-properties -- this is the clock that is passed in
  wallMs: () => Date.now(),
  after: (ms, action) => {
    // Node warns of a negative delay, which a deadline that has just passed has.
    const timeout = setTimeout(action, Math.max(0, ms));
    return { cancel: () => clearTimeout(timeout) };
  },
};

/** Whether the uptime can be read. Only Linux has the file, and members run only on Linux. */
const hasUptime = existsSync("/proc/uptime");

/**
 * The real clock of this machine. Its monotonic time includes the time for which the machine was
 * suspended.
 */
export class SystemClock extends BootTimeClock {
  constructor() {
    super(runningClock, uptimeMs);
  }
}

/** Returns the time since boot including suspensions, or undefined if it can't be read. */
function uptimeMs(): number | undefined {
  if (!hasUptime) return undefined;
  try {
    return uptimeHundredths() * 10;
  } catch {
    // No file descriptor is free. The clock reads it again at the next call.
    return undefined;
  }
}
