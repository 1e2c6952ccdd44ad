import type { MemberDeps } from "../member-deps.ts";
import { BackgroundReading } from "./background-reading.ts";
import { DiskTraffic } from "./disk-traffic.ts";
import type { Term } from "./term.ts";

/** A master that has done no such work for so long is not in a write stall. */
const QUIET_MS = 5000;

/**
 * For one series of failed health checks: tells a master that is busy with its databases from one
 * that is stuck. That one may still write a text log, and a heartbeat to its WAL.
 */
export function watchWriteStall(
  { clock, logger, master }: Pick<MemberDeps, "clock" | "logger" | "master">,
  { shipper }: Pick<Term, "shipper">,
): () => boolean {
  const reads = new DiskTraffic(clock, () => master.usage().readBytes);
  const wal = { bytes: Infinity, grownBytes: 0 };
  const walWrites = new DiskTraffic(clock, () => wal.grownBytes);
  const writes = new BackgroundReading(async () => {
    const sinceWallMs = clock.wallMs() - QUIET_MS;
    const all = await shipper.activity.writes();
    const bytes = all.reduce((sum, { wals }) => sum + wals.bytes, 0);
    // A flush removes a WAL.
    [wal.bytes, wal.grownBytes] = [bytes, wal.grownBytes + Math.max(0, bytes - wal.bytes)];
    return walWrites.hasMoved(QUIET_MS) || all.some(({ tables }) => tables.wallMs > sinceWallMs);
  }, logger);
  // No table grows while a compaction drops its rows, fills a buffer or waits for a sync.
  const jobs = { switches: Infinity, ranMs: -Infinity };
  const hasJob = (): boolean => {
    const { switches = 0, isActive = false } = master.rocksDbThreads?.() ?? {};
    if (isActive || switches > jobs.switches) jobs.ranMs = clock.monotonicMs();
    jobs.switches = switches;
    return clock.monotonicMs() - jobs.ranMs < QUIET_MS;
  };
  // All must be asked each time.
  return () => [reads.hasMoved(QUIET_MS), writes.next(), hasJob()].includes(true);
}
