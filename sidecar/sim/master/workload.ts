import type { Disk } from "../environment/disk.ts";
import type { RowChecker } from "../checks/row-checker.ts";
import type { SeededRandom } from "../environment/seeded-random.ts";
import { Violation } from "../checks/violation.ts";
import { ModelBinlog } from "./model-binlog.ts";
import { ModelRing } from "./model-ring.ts";
import { ModelShards } from "./model-shards.ts";
import { ModelExtraFiles } from "./model-extra-files.ts";
import type { CompactionSize } from "./column-family.ts";
import type { DatabaseConfig } from "./database-config.ts";
import { SimulatedRocksDb } from "./simulated-rocksdb.ts";
import type { Step } from "./model-files.ts";
import { readRecordFile } from "./record-file.ts";
import { recover } from "./recovery.ts";
import { decodeBatch } from "./encode-batch.ts";

export interface WorkloadConfig {
  readonly dataDirectory: string;
  /**
   * Either one database, or a journal with a WAL and a state without one, like Curvine and Restate.
   */
  readonly databases: readonly DatabaseConfig[];
  /** Has no effect with a state or with two-phase commit. */
  readonly ingests: boolean;
  readonly addsFamilies: boolean;
  /** Keeps checkpoints of the state beside the databases. The journal refers to them. */
  readonly checkpoints: boolean;
  /** Keeps a file with the number of rows beside the databases. A row refers to it. */
  readonly note: boolean;
  /** Minimum size of that file. */
  readonly noteBytes: number;
  /** Writes each row to a file that grows before it commits the row. */
  readonly binlog: boolean;
  /** Size of a preallocated file in which each row is noted before it commits; 0: none. */
  readonly ringBytes: number;
  /** Creates and removes further databases. */
  readonly shards: boolean;
  /** The patterns that its user has put into the setting `databases`, apart from the shards. */
  readonly databasePatterns?: readonly string[];
  /** Removes one only if a scenario asks for it. */
  readonly keepsShards?: boolean;
  /** Refuses to open a WAL with a torn tail that another process left, like MyRocks. */
  readonly refusesTornTail: boolean;
  /** Share of rows that are larger than a log entry. */
  readonly hugeShare: number;
  readonly hugeBytes: number;
  /**
   * Loses some of its last unacknowledged rows when it reopens after a crash, as recovery modes and
   * repair tools do. New rows get their numbers.
   */
  readonly losesTailOnReopen: boolean;
  /** `share` of the jobs are such compactions. */
  readonly largeCompactions?: CompactionSize & { readonly share: number };
}

export interface WorkloadDeps {
  readonly disk: Disk;
  readonly random: SeededRandom;
  readonly rowChecker: RowChecker;
  readonly who: string;
  readonly epoch: number;
  /** The last writer was a master on this machine: the last record may be torn. */
  readonly reopens: boolean;
}

/** The name of the file that grows. */
const BINLOG = "BINLOG";
/** The name of the file that changes in place. */
const RING = "RING";

const rowKey = (number: number): string => `r${String(number).padStart(8, "0")}`;
const trimKey = "trimmed-through";
const checkpointKey = "checkpoint";
const noteKey = "note";
const shardKey = "shard";
/** Names the transaction that stays prepared. */
const heldKey = "held";
/** The start of the xid of a transaction with numbered rows. */
const rowsXid = "rows-";

/** The operations of a master on its databases, and the checks that it runs when it opens them. */
export class Workload {
  readonly #config: WorkloadConfig;
  readonly #deps: WorkloadDeps;
  readonly journal: SimulatedRocksDb;
  /** Has no WAL. After a flush the journal is trimmed. */
  readonly #state: SimulatedRocksDb | undefined;
  /** Rows with a number; `#written` of them are in the files. */
  #rows = 0;
  #written = 0;
  /** Value of row `#rows`, and of row `#written`. */
  #newestValue = "";
  #lastValue = "";
  readonly #extraFiles: ModelExtraFiles;
  readonly shards: ModelShards | undefined;
  readonly #binlog: ModelBinlog | undefined;
  readonly #ring: ModelRing | undefined;
  /** Rows that are in the state. */
  #applied = 0;
  #trimmed = 0;
  #families = 0;
  #opened = false;

  constructor(config: WorkloadConfig, deps: WorkloadDeps) {
    this.#config = config;
    this.#deps = deps;
    const databases = config.databases.map(
      (database, index) =>
        new SimulatedRocksDb(
          database,
          deps.disk,
          deps.random.stream(`database ${index}`),
          `${deps.who}, epoch ${deps.epoch}`,
        ),
    );
    const [journal, state] = databases;
    if (journal === undefined) throw new Error("a workload needs a database");
    this.journal = journal;
    this.#state = state;
    this.#extraFiles = new ModelExtraFiles({
      disk: deps.disk,
      dataDirectory: config.dataDirectory,
      who: `${deps.who}, epoch ${deps.epoch}`,
      padBytes: config.noteBytes,
    });
    if (config.shards) {
      this.shards = new ModelShards(`${config.dataDirectory}/shards`, journal.config, {
        ...deps,
        note: (value) => this.#putSynced(shardKey, value),
      });
    }
    if (config.ringBytes > 0) {
      this.#ring = new ModelRing(deps, `${config.dataDirectory}/${RING}`, config.ringBytes);
    }
    if (config.binlog) {
      this.#binlog = new ModelBinlog(
        deps.disk,
        `${config.dataDirectory}/${BINLOG}`,
        `${deps.who}, epoch ${deps.epoch}`,
      );
    }
  }

  /** Number of rows in the files. */
  get written(): number {
    return this.#written;
  }

  get opened(): boolean {
    return this.#opened;
  }

  /** Checks the databases before it changes them, then opens them for writing. */
  *open(): Step {
    const { rowChecker, who, epoch } = this.#deps;
    const lostTail = this.#config.losesTailOnReopen && this.#deps.reopens && this.#loseTail();
    const openings = this.#recover();
    rowChecker.opened(who, epoch, this.#check(), lostTail);
    this.#binlog?.open();
    this.#ring?.open();
    for (const opening of openings) yield* opening;
    if (this.shards !== undefined) yield* this.shards.open();
    this.#families = this.journal.families.length;
    yield* this.#replayJournal();
    yield* this.#resolvePrepared();
    this.#opened = true;
  }

  /** Checks the databases and returns their rows, without opening them for writing. */
  readRows(): readonly string[] {
    this.#recover();
    return this.#check();
  }

  /** Writes some rows, unless writes are blocked. */
  *write(): Step {
    if (this.journal.busy) return;
    const { random } = this.#deps;
    const count = random.chance(0.3) ? random.between(2, 5) : 1;
    const rows = Array.from({ length: count }, () => this.#nextRow());
    const placed = rows.map((row) => ({ ...row, family: random.pick(this.journal.families) }));
    if (this.#twoPhase) {
      yield* this.#writeInTwoPhases(placed);
    } else {
      this.#binlog?.write(rows.map(({ value }) => value));
      yield* this.journal.put(placed);
    }
    this.#wrote();
    if (this.#state === undefined) return;
    yield* this.#state.put(rows.map((row) => ({ ...row, family: 0 })));
    this.#applied = this.#written;
  }

  /** Called before a graceful exit. */
  *close(): Step {
    while (this.journal.busy) yield;
    yield* this.journal.flush();
  }

  /** A random background job. */
  job(): Step {
    const { random } = this.#deps;
    const { ingests, addsFamilies, largeCompactions: large } = this.#config;
    if (large !== undefined && random.chance(large.share)) return this.#compactLarge(large);
    const state = this.#state;
    // Ingested rows would miss the state, or overtake the rows of an open transaction.
    const mayIngest = state === undefined && !this.#twoPhase;
    const jobs: Record<string, number> = {
      flush: 4,
      compact: 3,
      ingest: ingests && mayIngest ? 2 : 0,
      addFamily: addsFamilies && this.#families < 5 ? 1 : 0,
      state: state === undefined ? 0 : 6,
      note: this.#config.note ? 2 : 0,
      hold: this.#twoPhase ? 2 : 0,
    };
    if (this.shards !== undefined && random.chance(0.6)) {
      return this.shards.job(this.#config.keepsShards);
    }
    switch (random.weighted(jobs)) {
      case "flush":
        return this.journal.flush();
      case "compact":
        return this.journal.compact((key) => !isTrimmed(key, this.#trimmed));
      case "ingest":
        return this.ingest();
      case "note":
        return this.writeNote();
      case "hold":
        return this.#hold();
      case "addFamily":
        return this.journal.addFamily(`family-${++this.#families}`);
      default:
        return state === undefined ? this.journal.flush() : this.#stateJob(state);
    }
  }

  /** After a flush, so that even a young database has rows for many tables. */
  *#compactLarge(size: CompactionSize): Step {
    const database = this.#state && this.#deps.random.chance(0.5) ? this.#state : this.journal;
    yield* database.flush();
    yield* database.compact(() => true, size);
  }

  /** Flushes the state, then trims the journal. */
  *#stateJob(state: SimulatedRocksDb): Step {
    const { random, disk } = this.#deps;
    const covered = this.#applied;
    if (random.chance(0.3)) {
      yield* state.compact(() => true);
      return;
    }
    yield* state.flush();
    for (const key of state.keysInMemory()) if (isTrimmed(key, covered)) return;
    yield;
    const name = `ck-${covered}`;
    const path = this.#extraFiles.pathOfCheckpoint(name);
    const takes = this.#config.checkpoints && random.chance(0.6) && !disk.exists(path);
    if (takes) {
      yield* state.checkpoint(path);
      yield* this.#putMarker(checkpointKey, this.#extraFiles.referenceTo(name));
    }
    if (random.chance(0.7)) {
      this.#trimmed = covered;
      yield* this.#putMarker(trimKey, String(covered));
    }
    yield;
    if (!takes) return;
    this.journal.syncWal();
    this.#extraFiles.dropCheckpointsBut(name);
  }

  get #twoPhase(): boolean {
    return this.journal.config.twoPhase;
  }

  /** Other jobs may flush between the two phases, so that they are in different WALs. */
  *#writeInTwoPhases(rows: Parameters<SimulatedRocksDb["put"]>[0]): Step {
    const xid = `${rowsXid}${this.#rows}`;
    yield* this.#transact({ step: "prepare", xid }, rows);
    yield;
    if (this.#binlog !== undefined) {
      this.#binlog.write(rows.map(({ value }) => value));
      yield;
    }
    yield* this.#transact({ step: "commit", xid });
  }

  *#transact(...step: Parameters<SimulatedRocksDb["transact"]>): Step {
    while (this.journal.busy) yield;
    yield* this.journal.transact(...step);
  }

  /**
   * Prepares a transaction and leaves it open, also over restarts, or ends the one that is open. A
   * file set with the marker must have the transaction.
   */
  *#hold(): Step {
    const { random, who, epoch } = this.#deps;
    const [held] = this.journal.prepared.xids.filter((xid) => !xid.startsWith(rowsXid));
    if (held === undefined) {
      const xid = `held-${who}-${epoch}-${random.hex(4)}`;
      yield* this.#transact({ step: "prepare", xid }, [{ family: 0, key: "held-row", value: xid }]);
      yield;
      yield* this.#putMarker(heldKey, xid);
    } else if (random.chance(0.2)) {
      yield* this.#putMarker(heldKey, "");
      yield;
      yield* this.#transact({ step: random.pick(["commit", "rollback"]), xid: held });
    }
  }

  /** Ends the transactions that a crash left between the two phases. */
  *#resolvePrepared(): Step {
    const { random, rowChecker, who, epoch } = this.#deps;
    const { prepared } = this.journal;
    for (const xid of prepared.xids.filter((each) => each.startsWith(rowsXid))) {
      const rows = prepared.rowsOf(xid);
      // A full disk may leave only some rows of a transaction in the binlog.
      const binlog = this.#binlog;
      const commits = binlog ? rows.every(({ value }) => binlog.has(value)) : random.chance(0.5);
      if (commits) {
        for (const { value } of rows) {
          rowChecker.writes(who, epoch, ++this.#rows, value);
          this.#newestValue = value;
        }
      }
      yield* this.#transact({ step: commits ? "commit" : "rollback", xid });
      this.#wrote();
    }
  }

  /** Recovers both databases before either of them changes its disk. */
  #recover(): Step[] {
    const openings = [this.journal, this.#state].flatMap((database) =>
      database === undefined ? [] : [database.open(({ tornTail }) => this.#checkTail(tornTail))],
    );
    for (const opening of openings) opening.next();
    return openings;
  }

  *ingest(): Step {
    yield* this.journal.ingest(() => {
      const rows = [this.#nextRow(), this.#nextRow()];
      this.#binlog?.write(rows.map(({ value }) => value));
      return rows;
    });
    this.#wrote();
  }

  /** Restores the rows that the state had only in memory. */
  *#replayJournal(): Step {
    if (this.#state === undefined) return;
    const journal = this.journal.contents();
    const first = lastRow(this.#state.contents(), 0) + 1;
    for (let number = first; number <= this.#rows; number++) {
      const key = rowKey(number);
      yield* this.#state.put([{ family: 0, key, value: journal.get(key) ?? "" }]);
    }
    this.#applied = this.#rows;
  }

  /**
   * The file is written after the rows that it counts, and the marker after the file. A file set
   * without this order is not a consistent cut.
   */
  *writeNote(): Step {
    while (this.journal.busy) yield;
    const rows = this.#written;
    const lastValue = this.#lastValue;
    this.journal.syncWal();
    yield;
    this.#extraFiles.writeNote(rows, lastValue);
    yield;
    yield* this.#putMarker(noteKey, String(rows));
  }

  *#putMarker(key: string, value: string): Step {
    while (this.journal.busy) yield;
    yield* this.journal.put([{ family: 0, key, value }]);
  }

  *#putSynced(key: string, value: string): Step {
    yield* this.#putMarker(key, value);
    this.journal.syncWal();
  }

  #wrote(): void {
    this.#written = this.#rows;
    this.#lastValue = this.#newestValue;
  }

  #nextRow(): { key: string; value: string } {
    const { random, rowChecker, who, epoch } = this.#deps;
    const number = this.#rows + 1;
    const huge = random.chance(this.#config.hugeShare)
      ? random.between(1, this.#config.hugeBytes)
      : 0;
    const value = `${epoch}:${who}:${number}:${random.hex(4)}${"x".repeat(huge)}`;
    this.#ring?.write(number);
    rowChecker.writes(who, epoch, number, value);
    this.#rows = number;
    this.#newestValue = value;
    return { key: rowKey(number), value };
  }

  /** Returns whether rows were lost. */
  #loseTail(): boolean {
    const { disk, random, rowChecker, who } = this.#deps;
    const { walPath } = this.journal.config;
    const { path } = this.journal.config;
    if (!disk.exists(`${path}/CURRENT`) || !disk.exists(walPath)) return false;
    const wals = disk.list(walPath).filter(({ name }) => name.endsWith(".log"));
    const newest = wals
      .toReversed()
      .find(({ name }) => disk.file(`${walPath}/${name}`).data.size > 0);
    if (newest === undefined) return false;
    const file = disk.file(`${walPath}/${newest.name}`);
    const { payloads, ends } = readRecordFile(file.data.view());
    // Never drops rows that are older than rows in a table.
    const { families } = recover({ disk, path, walPath, twoPhase: false, who });
    let flushed = 0;
    for (const { tables } of families.values()) {
      for (const { lastSequence } of tables.values()) flushed = Math.max(flushed, lastSequence);
    }
    let kept = payloads.length;
    for (let tries = random.between(0, 3); tries > 0 && kept > 0; tries--) {
      const { sequence, rows } = decodeBatch(payloads[kept - 1] ?? new Uint8Array(0));
      if (sequence <= flushed) break;
      if (rows.some(({ key }) => Number(key.slice(1)) <= rowChecker.rowsToKeep(who))) break;
      kept--;
    }
    disk.truncate(file, ends[kept - 1] ?? 0);
    this.journal.flushesNextOpen = true;
    return kept < payloads.length;
  }

  #checkTail(torn: boolean): void {
    if (!torn || this.#deps.reopens || !this.#config.refusesTornTail) return;
    const { who, epoch } = this.#deps;
    throw new Violation(
      "DatabaseOpens",
      `${who}, epoch ${epoch}: the newest WAL ends in a torn record`,
    );
  }

  /**
   * Checks that row numbers have no gap, that the state continues where the journal was trimmed,
   * and that the checkpoint in the journal exists.
   */
  #check(): string[] {
    const { who, epoch, disk } = this.#deps;
    const journal = this.journal.contents();
    const state = this.#state?.contents() ?? new Map<string, string>();
    const trimmed = Number(journal.get(trimKey) ?? 0);
    const rows: string[] = [];
    const last = lastRow(journal, lastRow(state, 0));
    for (let number = 1; number <= last; number++) {
      const value =
        (number <= trimmed ? undefined : journal.get(rowKey(number))) ?? state.get(rowKey(number));
      if (value === undefined) {
        throw new Violation(
          "RowsHaveNoGap",
          `${who}, epoch ${epoch}: row ${number} of ${last} is missing${this.#state === undefined ? "" : ` (the journal is trimmed through ${trimmed})`}`,
        );
      }
      rows.push(value);
    }
    const checkpoint = journal.get(checkpointKey);
    if (checkpoint !== undefined) {
      const path = this.#extraFiles.checkCheckpoint(checkpoint);
      recover({ disk, path, walPath: path, twoPhase: false, who: `${who}, epoch ${epoch}` });
    }
    const held = journal.get(heldKey) ?? "";
    if (held !== "" && !this.journal.prepared.xids.includes(held)) {
      throw new Violation(
        "PreparedTransactionsAreKept",
        `${who}, epoch ${epoch}: the prepared transaction "${held}" is missing`,
      );
    }
    this.#extraFiles.checkNote(Number(journal.get(noteKey) ?? 0), rows);
    this.#binlog?.check(rows);
    this.#ring?.check(rows.length);
    this.shards?.check(journal.get(shardKey) ?? "");
    this.#lastValue = rows.at(-1) ?? "";
    this.#newestValue = this.#lastValue;
    this.#rows = rows.length;
    this.#written = rows.length;
    this.#trimmed = trimmed;
    return rows;
  }
}

function isTrimmed(key: string, through: number): boolean {
  return key.startsWith("r") && Number(key.slice(1)) <= through;
}

function lastRow(contents: ReadonlyMap<string, string>, atLeast: number): number {
  let last = atLeast;
  for (const key of contents.keys()) {
    if (key.startsWith("r")) last = Math.max(last, Number(key.slice(1)));
  }
  return last;
}
