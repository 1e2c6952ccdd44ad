import { rowsOf } from "../checks/undo-checker.ts";
import { Violation } from "../checks/violation.ts";
import type { Cluster } from "../cluster/cluster.ts";
import type { Machine } from "../cluster/machine.ts";
import type { SeededRandom } from "../environment/seeded-random.ts";
import type { StreamingCell } from "../profile.ts";
import type { ScenarioContext } from "../scenario.ts";

const OBSERVED_DELAYS = 20;
/** A round, a PUT request of up to 8 ms, and the file watcher's delay. */
const UPLOAD_MS = 30;
/**
 * The longest lag of the successor: one interval of rounds, and the way to its tail. A ring ships a
 * block of 16 KiB in each round, which makes the rounds rarer. Streaming pauses for a fast binlog,
 * which keeps needing the bucket.
 */
const LAG_MS_MAX: Readonly<Record<StreamingCell["files"], number>> = {
  OneDatabase: 30,
  TwoDatabases: 30,
  Binlog: 30,
  Ring: 80,
  FastBinlog: 550,
};
/** The status rounds to milliseconds, and the file watcher reports up to 1 ms late. */
const LAG_TOLERANCE_MS = 3;

/** A primary with a successor, whose master calls no barrier. */
export interface StreamingStage {
  readonly context: ScenarioContext;
  readonly cluster: Cluster;
  readonly random: SeededRandom;
  readonly primary: Machine;
  readonly cell: StreamingCell;
}

/** The master had written `row` rows at `atMs`. */
interface Written {
  readonly row: number;
  readonly atMs: number;
}

/**
 * Watches the master write for some seconds, checks the uploads of that time, and then cuts the
 * primary's power. The row checker verifies that the next primary has the rows that it must have.
 */
export async function checkStreaming(stage: StreamingStage): Promise<void> {
  const { context, cluster, primary, cell } = stage;
  const { maxDelayMs } = context.profile.ship;
  cluster.quiet = cell.writeEveryMs > maxDelayMs;
  await watchWrites(stage, 2 * maxDelayMs);

  const firstSlot = cluster.logChecker.lastSlot;
  const history = await watchWrites(stage, (OBSERVED_DELAYS + stage.random.float()) * maxDelayMs);
  checkPutCount(stage, firstSlot);
  checkUploadTimes(stage, firstSlot, history);

  requireStreamedRows(stage, history);
  primary.powerFailure();
  cluster.quiet = false;
}

/** Lets `ms` pass, and returns when each row of that time was written. */
async function watchWrites({ context, primary }: StreamingStage, ms: number): Promise<Written[]> {
  const { scheduler } = context.environment;
  const history: Written[] = [];
  let last = primary.master?.written ?? 0;
  function recordRow(): boolean {
    const row = primary.master?.written ?? 0;
    if (row > last) history.push({ row, atMs: scheduler.nowMs });
    last = row;
    return false;
  }

  await context.until("the master writes", ms, recordRow, true);
  return history;
}

/** A busy master causes one PUT request per `wal.maxDelay`, or a tenth more. An idle one none. */
function checkPutCount({ cluster }: StreamingStage, firstSlot: number): void {
  const { logChecker } = cluster;
  let puts = 0;
  for (let slot = firstSlot + 1; slot <= logChecker.lastSlot; slot++) {
    if (logChecker.slot(slot)?.entry.header.kind === "wal") puts++;
  }

  const limit = cluster.quiet ? 0 : 1.1 * OBSERVED_DELAYS + 3;
  if (puts > limit) {
    throw new Violation("PutsStayRare", `${puts} entries in ${OBSERVED_DELAYS} wal.maxDelay`);
  }
}

/** Until each entry arrived, the log lacked no row that was older than `wal.maxDelay`. */
function checkUploadTimes(stage: StreamingStage, firstSlot: number, history: Written[]): void {
  const { context, cluster, random } = stage;
  const { logChecker, rowChecker } = cluster;
  const { profile, environment } = context;
  const deps = { logChecker, rowChecker, random, workload: profile.master.workload };

  for (let slot = firstSlot; slot <= logChecker.lastSlot; slot++) {
    const rows = rowsOf(logChecker.filesAt(slot), deps).length;
    const missing = history.find(({ row }) => row > rows);
    const untilMs = logChecker.slot(slot + 1)?.atMs ?? environment.scheduler.nowMs;
    const ageMs = untilMs - (missing?.atMs ?? untilMs);
    if (ageMs > profile.ship.maxDelayMs + UPLOAD_MS) {
      const what = `row ${missing?.row} is not in the log after ${ageMs.toFixed(0)} ms`;
      throw new Violation("BucketKeepsUp", what);
    }
  }
}

/**
 * Tells the row checker that the next primary must have every row that is older than the lag in the
 * primary's status. With usable tails, that lag must also be short.
 */
function requireStreamedRows(stage: StreamingStage, history: Written[]): void {
  const { context, cluster, primary, cell } = stage;
  const lagSeconds = primary.member?.status.ship?.successorLagSeconds;
  const lagMs = 1000 * (lagSeconds ?? Infinity);
  if ((lagSeconds === undefined) !== (cell.tails === "None")) {
    throw new Violation("SuccessorKeepsUp", `the lag is ${lagSeconds}, with tails: ${cell.tails}`);
  }
  if (cell.tails === "Usable" && lagMs > (cluster.quiet ? 0 : LAG_MS_MAX[cell.files])) {
    throw new Violation("SuccessorKeepsUp", `it is ${lagMs} ms behind`);
  }

  const untilMs = context.environment.scheduler.nowMs - lagMs - LAG_TOLERANCE_MS;
  const streamed = history.findLast(({ atMs }) => atMs < untilMs);
  if (streamed !== undefined) {
    cluster.rowChecker.acknowledges(primary.name, cluster.logChecker.epoch, streamed.row);
  }
}
