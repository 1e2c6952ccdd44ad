import { readProcFile } from "./proc-file.ts";

/**
 * Returns the hundredths of a second since boot, including the time for which the machine was
 * suspended (`CLOCK_BOOTTIME`). All processes of a machine share this clock, unless a container has
 * its own uptime (lxcfs).
 */
export function uptimeHundredths(): number {
  const [whole = "0", hundredths = "00"] =
    readProcFile("/proc/uptime").split(" ", 1)[0]?.split(".") ?? [];
  return Number(whole) * 100 + Number(hundredths);
}
