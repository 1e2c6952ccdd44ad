import type { MemberDeps } from "../member-deps.ts";
import { BackgroundReading } from "./background-reading.ts";
import { DiskTraffic } from "./disk-traffic.ts";
import type { Term } from "./term.ts";

/** A master that has not worked on its databases for this long is not in a write stall. */
const QUIET_MS = 5000;

/**
 * Returns a function that says whether a master that fails its health checks is busy with its
 * databases, as in a RocksDB write stall, rather than stuck. Create one for each series of failed
 * checks, and call it after each check to take a sample.
 *
 * Heavy reads, heavy WAL writes, growing tables and active background threads count as work. Small
 * writes don't, because a stuck master may still write a text log, and a heartbeat to its WAL.
 */
export function watchWriteStall(
  { logger, master }: Pick<MemberDeps, "logger" | "master">,
  { clock, shipper }: Pick<Term, "clock" | "shipper">,
): () => boolean {
  const reads = new DiskTraffic(clock, () => master.usage().readBytes);

  const wal = { bytes: Infinity, grownBytes: 0 };
  const walWrites = new DiskTraffic(clock, () => wal.grownBytes);
  const writes = new BackgroundReading(async () => {
    const sinceWallMs = clock.wallMs() - QUIET_MS;
    const all = await shipper.activity.writes();
    const bytes = all.reduce((sum, { wals }) => sum + wals.bytes, 0);
    // A flush removes a WAL.
    wal.grownBytes += Math.max(0, bytes - wal.bytes);
    wal.bytes = bytes;
    return (
      walWrites.sampleActivity(QUIET_MS) || all.some(({ tables }) => tables.wallMs > sinceWallMs)
    );
  }, logger);

  // No table grows while a compaction drops its rows, fills a buffer or waits for a sync.
  const jobs = { switches: Infinity, ranMs: -Infinity };
  const hasJob = (): boolean => {
    const { switches = 0, isActive = false } = master.rocksDbThreads?.() ?? {};
    if (isActive || switches > jobs.switches) jobs.ranMs = clock.monotonicMs();
    jobs.switches = switches;
    return clock.monotonicMs() - jobs.ranMs < QUIET_MS;
  };

  // Don't short-circuit, because each of the three calls takes a sample.
  return () => [reads.sampleActivity(QUIET_MS), writes.next(), hasJob()].includes(true);
}
