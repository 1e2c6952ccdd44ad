import { expect } from "@jest/globals";
import { Disk } from "../../../../sim/environment/disk.ts";
import { Scheduler } from "../../../../sim/environment/scheduler.ts";
import { SeededRandom } from "../../../../sim/environment/seeded-random.ts";
import { SimulatedFileSystem } from "../../../../sim/environment/sim-file-system.ts";
import { SimulatedProcess } from "../../../../sim/environment/sim-process.ts";
import { hasCode } from "../../../base/errors.ts";
import type { FileHandle, OpenMode } from "../../../base/file-system.ts";
import { silent } from "../../../base/testing/silent-logger.ts";
import { ManualClock } from "../../../base/testing/test-clock.ts";
import type { AcceptedLoss } from "../../../log/format/entry.ts";
import { LocalFolders } from "../../../replica/disk/files/local-folders.ts";
import { FileTail } from "../file-tail.ts";
import { encodePiece } from "../piece.ts";
import { basePath } from "../tail-base.ts";
import type { ClaimAfter } from "../tail-quarantine.ts";
import type { Piece } from "../tail.ts";

export const FOLDERS = new LocalFolders("/data");
export const BASE = basePath(FOLDERS.tail);
export const BASE_BYTES = 7700;
const AT_ONCE = { slowShare: 0, slowMsMax: 0, watchDelayMsMax: 0, watchLostShare: 0 };
/** Around the ends of sectors and pages. Any three in a row fit into the base. */
const SIZES = [1, 428, 482, 2948, 30, 4100, 0, 700, 3884, 1500, 90];

/** A simulated disk, on which one process after another uses a tail. */
export class TailVolume {
  /** Of the newest run. */
  clock = new ManualClock();
  readonly disk = new Disk(1n, () => this.clock.monotonicMs());
  readonly random: SeededRandom;
  /** Of the newest run. */
  process = new SimulatedProcess(new Scheduler(), "none");
  wrap = (handle: FileHandle, _path: string, _mode: OpenMode): FileHandle => handle;

  constructor(seed = 1) {
    this.random = new SeededRandom(seed, "tail");
    this.disk.makeDirectory("/data");
    this.disk.syncAll();
  }

  /** The memory of the base file. */
  get bytes(): Uint8Array {
    return this.disk.file(BASE).data.view();
  }

  get overflowFiles(): string[] {
    const paths = this.disk.list(FOLDERS.tail).map(({ name }) => `${FOLDERS.tail}/${name}`);
    return paths.filter((path) => path !== BASE);
  }

  /** Returns the tail of a new process. */
  start(baseBytes = BASE_BYTES): FileTail {
    this.process = new SimulatedProcess(new Scheduler(), "member");
    this.clock = new ManualClock();
    const { clock, random } = this;
    const fs = new SimulatedFileSystem(this.disk, this.process, random, AT_ONCE);
    const open = fs.open.bind(fs);
    fs.open = async (...args) => this.wrap(await open(...args), args[0], args[1]);
    return new FileTail(FOLDERS, baseBytes, { fs, clock, random, logger: silent });
  }

  /** Returns the tail of a new process, prepared for epoch 4. */
  async prepared(baseBytes = BASE_BYTES): Promise<FileTail> {
    const tail = this.start(baseBytes);
    await tail.prepare(4);
    return tail;
  }

  /**
   * Runs `work` in a process that crashes after so many operations. Returns false if `work` needed
   * fewer, in which case the process crashes after it.
   */
  async crash(operations: number, work: (tail: FileTail) => Promise<unknown>): Promise<boolean> {
    const tail = this.start();
    const { process } = this;
    const crash = Promise.withResolvers<boolean>();
    process.crashAtOperation(operations, () => {
      process.crash();
      crash.resolve(true);
    });
    const wasEarly = await Promise.race([crash.promise, work(tail).then(() => false)]);
    process.crash();
    return wasEarly;
  }

  /** Like `crash`, but the power fails too. */
  async losePower(
    operations: number,
    work: (tail: FileTail) => Promise<unknown>,
  ): Promise<boolean> {
    const wasEarly = await this.crash(operations, work);
    this.disk.powerFailure(this.random);
    return wasEarly;
  }
}

/** Returns a piece whose content shows its connection and its number. */
export function pieceOf(connection: string, number: number): Piece {
  const size = SIZES[(number - 1) % SIZES.length];
  return { number, bytes: Buffer.alloc(size ?? 0, `${connection}:${number};`) };
}

/** Returns a piece that appends `text` to a WAL, and has its own number as its sequence number. */
export function walPiece(number: number, text = `${number}`): Piece {
  const operation = { type: "append", file: "db/000005.log", offset: 10 + number } as const;
  const operations = [{ ...operation, bytes: Buffer.from(text) }];
  const sequences = [{ database: "db", first: `${number}`, last: `${number}` }];
  return { number, bytes: encodePiece({ kind: "wal", more: false, operations, sequences }) };
}

/** Returns a log in which only epoch 4 is followed by a claim. */
export function claimWith(acceptedLoss: AcceptedLoss | undefined): ClaimAfter {
  return async (epoch) => (epoch === 4 ? { slot: 90, wallTimeMs: 0, acceptedLoss } : undefined);
}

/** Reads all pieces above `after` in parts, compares them with `pieceOf`, and returns `last`. */
export async function lastOf(
  tail: FileTail,
  connection: string,
  after: number,
  bytesMax = Infinity,
): Promise<number | "damaged"> {
  try {
    for (let read = after; ;) {
      const { last, pieces } = await tail.read(connection, read, bytesMax);
      for (const { number, bytes } of pieces) {
        const isRight =
          number === ++read && Buffer.compare(bytes, pieceOf(connection, number).bytes) === 0;
        if (!isRight) expect({ number, bytes }).toEqual(pieceOf(connection, read));
      }
      if (read >= last) return last;
      expect(pieces).not.toEqual([]);
    }
  } catch (error) {
    if (hasCode(error, "TailDamaged")) return "damaged";
    throw error;
  }
}

/** Resolves when the work that a tail does in the background has ended. */
export function settled(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}
