import type { ChangingFile } from "../../replica/ship/source/cut.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { Clock } from "../../base/clock.ts";
import type { Waiter } from "../../base/concurrency/shared-flush.ts";
import { untilAborted } from "../../base/concurrency/scope.ts";
import type { Problems } from "../../base/problems.ts";
import type { ShipperInput } from "../member-deps.ts";
import type { Position, ReadEntry } from "../../log/format/entry.ts";
import { EMPTY_FILE_SET, type FileSet } from "../../log/format/file-set.ts";
import type { Appended, Draft, LogReader, LogWriter } from "../../log/log-types.ts";
import type {
  InfoLogResult,
  NewestFiles,
  ShippedCut,
  CheckpointReason,
  Shipper,
  ShipStatus,
} from "../../replica/ship/ship-types.ts";
import type { Downloads, Follower } from "../../replica/follow/follower.ts";
import type { Reconciled } from "../../replica/reconcile/reconciled.ts";

/** How long a row that the tails have may wait for its entry. */
const UPLOAD_DELAY_MS = 50;

/**
 * A member's disk in the small: the rows it holds; a row is durable once a `wal` entry or both
 * tails carry its text.
 */
export class ModelDisk {
  rows: string[] = [];
  wal: NewestFiles = { wallMs: -Infinity, bytes: 0 };
  /** Of a second database, which has no rows. */
  otherWal: NewestFiles | undefined;
  readonly backgroundErrors: [path: string, result: InfoLogResult][] = [];
  /** Why a database's `LOG` can't be read. */
  logError: Error | undefined;
  /** The databases that have a usable `LOG`. */
  withLog = ["db", "other"];
  /** The failures of the master after which the files should be verified. */
  readonly suspicions: string[] = [];
  position: Position = EMPTY_FILE_SET.position;
  epoch = 0;
  claims: readonly number[] = [];
  /** The last claim of this directory. */
  ownEpoch: number | undefined;

  get fileSet(): FileSet {
    const files = new Map(
      this.rows.map((row) => [`db/${row}`, { kind: "directory", permissions: 0 } as const]),
    );
    return {
      ...EMPTY_FILE_SET,
      position: this.position,
      epoch: this.epoch,
      claims: this.claims,
      files,
    };
  }
}

/** The WAL has one line for each row. */
function walOf(rows: readonly string[]): Uint8Array {
  return Buffer.from(rows.map((row) => `${row}\n`).join(""));
}

export function rowsOf(entries: readonly ReadEntry[]): string[] {
  return entries.flatMap((entry) =>
    entry.operations.flatMap((operation) =>
      operation.type === "append"
        ? Buffer.from(operation.bytes).toString().split("\n").slice(0, -1)
        : [],
    ),
  );
}

function claimsOf(entries: readonly ReadEntry[]): number[] {
  return entries.filter(({ header }) => header.kind === "claim").map(({ header }) => header.slot);
}

export class ModelFollower implements Follower {
  readonly #disk: ModelDisk;
  readonly #reader: LogReader;
  readonly generation = 0;
  readonly advancedMs = -Infinity;
  saves = 0;

  constructor(disk: ModelDisk, reader: LogReader) {
    this.#disk = disk;
    this.#reader = reader;
  }

  get fileSet(): FileSet {
    return this.#disk.fileSet;
  }

  get downloads(): Downloads {
    return { slot: this.seen.slot, lagBytes: 0, receivedBytes: 0 };
  }

  get seen(): Position {
    return this.#disk.position;
  }

  async poll(signal: AbortSignal): Promise<readonly ReadEntry[]> {
    const read: ReadEntry[] = [];
    while (read.length < 64) {
      const entry = await this.#reader.next(this.#disk.position, signal);
      if (entry === undefined) return read;
      read.push(entry);
      this.#disk.position = entry.position;
      this.#disk.epoch = entry.header.epoch;
      this.#disk.claims = [...this.#disk.claims, ...claimsOf([entry])];
      this.#disk.rows.push(...rowsOf([entry]));
    }
    return read;
  }

  async save(): Promise<void> {
    this.saves += 1;
  }

  async prepareForOpen(claim: Position, epoch: number): Promise<FileSet> {
    this.#disk.position = claim;
    this.#disk.epoch = epoch;
    this.#disk.ownEpoch = epoch;
    return this.#disk.fileSet;
  }
}

/** Compares the rows of the disk with those of the log, by the table of architecture section 6. */
export async function modelReconcile(
  disk: ModelDisk,
  reader: LogReader,
  signal: AbortSignal,
): Promise<Reconciled> {
  const entries: ReadEntry[] = [];
  let position: Position = EMPTY_FILE_SET.position;
  for (
    let entry = await reader.next(position, signal);
    entry !== undefined;
    entry = await reader.next(position, signal)
  ) {
    entries.push(entry);
    position = entry.position;
  }
  const last = entries.at(-1);
  if (last === undefined) {
    return disk.rows.length === 0
      ? { state: "Empty" }
      : { state: "Adoptable", fileSet: EMPTY_FILE_SET };
  }
  const rows = rowsOf(entries);
  if (disk.ownEpoch === last.header.epoch) {
    const fileSet = Object.assign(new ModelDisk(), {
      rows,
      position,
      epoch: last.header.epoch,
    }).fileSet;
    return { state: "Ahead", fileSet };
  }
  disk.rows = rows;
  disk.claims = claimsOf(entries);
  disk.position = position;
  disk.epoch = last.header.epoch;
  return { state: "Following", fileSet: disk.fileSet, how: "Rewound" };
}

export class ModelShipper implements Shipper {
  readonly writer: LogWriter;
  readonly #disk: ModelDisk;
  readonly #clock: Clock;
  #shipped: number;
  #ended: unknown;
  /** Of the term. */
  readonly problems: Problems;
  uploadedBytes = 0;
  masterStarts = 0;
  readonly checkpoints: CheckpointReason[] = [];
  fileSet = EMPTY_FILE_SET;
  localFailure: Shipper["localFailure"];
  hasEnded = false;
  readonly signal = new AbortController().signal;
  isCompacting = false;
  /** Ends the work of the barriers. */
  #running = this.signal;

  constructor(disk: ModelDisk, shipped: number, { writer, problems }: ShipperInput, clock: Clock) {
    this.writer = writer;
    this.problems = problems;
    this.#disk = disk;
    this.#clock = clock;
    this.#shipped = shipped;
  }

  async run(signal: AbortSignal): Promise<void> {
    this.#running = signal;
    for (;;) {
      if (this.#ended !== undefined) return;
      await this.#ship(signal);
      await this.#clock.sleep(50, signal);
    }
  }

  requestBarrier(waiter: Waiter<ShippedCut>): void {
    this.barrier(this.#running).then(
      (shipped) => waiter.resolve(shipped),
      (error: unknown) => waiter.reject(error),
    );
  }

  async barrier(signal: AbortSignal): Promise<ShippedCut> {
    await this.#ship(signal);
    return { position: this.writer.position, absent: undefined, unprotectedFiles: [] };
  }

  recordFileSync(): void {}

  readonly activity: Shipper["activity"] = {
    writes: async () => {
      const tables = { wallMs: this.isCompacting ? this.#clock.wallMs() : -Infinity, bytes: 0 };
      const { wal, otherWal } = this.#disk;
      const others = otherWal === undefined ? [] : [{ path: "other", wals: otherWal, tables }];
      return [{ path: "db", wals: wal, tables }, ...others];
    },
    backgroundErrors: async (_sinceWallMs, onUnreadable) => {
      if (this.#disk.logError !== undefined) onUnreadable(this.#disk.logError);
      return new Map<string, InfoLogResult>([
        ...this.#disk.withLog.map((path) => [path, "NoError"] as const),
        ...this.#disk.backgroundErrors.splice(0),
      ]);
    },
  };

  changingFiles(): readonly ChangingFile[] {
    return [];
  }

  async checkpoint(reason: CheckpointReason, signal: AbortSignal): Promise<Position> {
    this.checkpoints.push(reason);
    await this.#ship(signal, true);
    return this.writer.position;
  }

  async waitForStaged(): Promise<void> {
    // The model has no extra files.
  }

  async catchUp(signal: AbortSignal): Promise<void> {
    await this.checkpoint("Start", signal);
  }

  get fileSetBeforeRestart(): FileSet {
    return this.fileSet;
  }

  async shipBeforeRestart(signal: AbortSignal): Promise<void> {
    await this.barrier(signal);
  }

  /** The model has one database, which its master always opens. */
  readonly inherited: Shipper["inherited"] = {
    areAllOpened: true,
    hasAdoptedWal: false,
    hasOpenedAny: true,
    mayOpenOnDemand: false,
    violation: undefined,
    record: async () => {},
    search: async () => {},
    reject: () => {},
  };

  recordMasterStart(): void {
    this.masterStarts += 1;
  }

  async finish(signal: AbortSignal): Promise<Position> {
    this.#ended = new MetaMasterError("ShippingEnded", "finished");
    await this.#ship(signal);
    this.writer.pieces?.flush();
    if (this.writer.pieces) await untilAborted(this.writer.pieces.untilLogged(), signal);
    return this.writer.position;
  }

  recordOtherEntry(_draft: Draft, _appended: Appended): void {}

  get status(): ShipStatus {
    return {
      durable: this.writer.position,
      durableLagSeconds: 0,
      durableLagBytes: this.#disk.rows.length - this.#shipped,
      unprotectedFiles: [],
      retainedBytes: 0,
      lastCheckpointSlot: undefined,
      lastCheckpointWallMs: undefined,
      gaps: 0,
      tableLagBytes: 0,
      uploadedBytes: this.uploadedBytes,
    };
  }

  async #ship(signal: AbortSignal, always = false): Promise<void> {
    const rows = this.#disk.rows.slice(this.#shipped);
    if (rows.length === 0 && !always) return;

    const offset = walOf(this.#disk.rows.slice(0, this.#shipped)).length;
    this.#shipped += rows.length;
    const append = { type: "append", file: "db/000001.log", offset, bytes: walOf(rows) } as const;
    const draft: Draft = {
      kind: always ? "checkpoint" : "wal",
      operations: rows.length === 0 ? [] : [append],
      sequences: [],
      more: false,
    };

    const pieces = always ? undefined : this.writer.pieces;
    const durable = Promise.withResolvers<number | undefined>();
    if (pieces?.offer(draft, this.#clock.monotonicMs() + UPLOAD_DELAY_MS, durable) !== true) {
      await this.writer.append(draft, signal);
      return;
    }
    await untilAborted(durable.promise, signal);
  }
}
