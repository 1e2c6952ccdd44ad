import { markOf } from "../../src/base/file-mark.ts";
import type {
  DirectoryEntry,
  DiskSpace,
  FileHandle,
  FileMark,
  FileStat,
  FileSystem,
  OpenMode,
  Watch,
} from "../../src/base/file-system.ts";
import { type Disk, type FileNode, fileError } from "./disk.ts";
import { never, type SimulatedProcess } from "./sim-process.ts";
import type { SeededRandom } from "./seeded-random.ts";

export interface FileSystemTiming {
  /** Share of operations that take time; the others finish at once. */
  readonly slowShare: number;
  /** Milliseconds, uniformly distributed. */
  readonly slowMsMax: number;
  /** The same share for the `stat` of a WAL, if it differs. */
  readonly slowWalStatShare?: number;
  readonly watchDelayMsMax: number;
  /** Share of changes that a watch does not report: a watch is only a hint. */
  readonly watchLostShare: number;
}

const HANG_CHECK_MS = 250;

/** The disk as seen by one process. The process may crash at any operation. */
export class SimulatedFileSystem implements FileSystem {
  readonly #disk: Disk;
  readonly #process: SimulatedProcess;
  readonly #random: SeededRandom;
  readonly #timing: FileSystemTiming;
  #temporaries = 0;
  /** Called before each synchronous call, so that other processes can act between two of them. */
  beforeSynchronousCall: () => void = () => undefined;

  constructor(
    disk: Disk,
    process: SimulatedProcess,
    random: SeededRandom,
    timing: FileSystemTiming,
  ) {
    this.#disk = disk;
    this.#process = process;
    this.#random = random;
    this.#timing = timing;
  }

  stat(path: string): Promise<FileStat | undefined> {
    const { slowShare, slowWalStatShare = slowShare } = this.#timing;
    return this.#run(() => this.#disk.stat(path), {
      slowShare: path.endsWith(".log") ? slowWalStatShare : slowShare,
      mayReturnLate: true,
    });
  }

  markNow(path: string): FileMark | undefined {
    const stat = this.#runNow(() => this.#disk.stat(path));
    return stat && markOf(stat);
  }

  list(path: string): Promise<DirectoryEntry[]> {
    return this.#run(() => this.#disk.list(path));
  }

  open(path: string, mode: OpenMode, permissions?: number): Promise<FileHandle> {
    return this.#run(() => {
      if (mode !== "read") this.#checkWritable();
      const create =
        mode === "createExclusive" || (mode === "readWrite" && !this.#disk.exists(path));
      const node = create ? this.#disk.create(path, permissions) : this.#disk.file(path);
      return this.#handle(path, node, mode);
    });
  }

  readFile(path: string, maxBytes: number): Promise<Uint8Array> {
    return this.#run(() => {
      const { data } = this.#disk.file(path);
      if (data.size > maxBytes) {
        throw fileError(
          "FileTooLarge",
          path,
          `has ${data.size} bytes, at most ${maxBytes} are allowed`,
        );
      }
      return data.view().slice();
    });
  }

  async writeFileAtomic(path: string, bytes: Uint8Array, permissions?: number): Promise<void> {
    const temporary = `${path}.${this.#temporaries++}.tmp`;
    try {
      const file = await this.#change(() => {
        if (this.#disk.exists(temporary)) this.#disk.unlink(temporary);
        return this.#disk.create(temporary, permissions);
      });
      await this.#change(() => this.#disk.write(file, bytes, 0, path));
      await this.#run(() => file.data.sync());
      await this.rename(temporary, path);
    } catch (error) {
      await this.unlink(temporary);
      throw error;
    }
    await this.syncDirectory(path.slice(0, Math.max(1, path.lastIndexOf("/"))));
  }

  link(existing: string, created: string): Promise<void> {
    return this.#change(() => this.#disk.link(existing, created));
  }

  rename(from: string, to: string): Promise<void> {
    return this.#change(() => this.#disk.rename(from, to));
  }

  unlink(path: string): Promise<void> {
    return this.#change(() => this.#disk.unlink(path));
  }

  makeDirectory(path: string, permissions?: number): Promise<void> {
    return this.#change(() => this.#disk.makeDirectory(path, permissions));
  }

  setAccess(path: string, permissions: number): Promise<void> {
    return this.#change(() => this.#disk.setPermissions(path, permissions));
  }

  removeTree(path: string): Promise<void> {
    return this.#change(() => this.#disk.removeTree(path));
  }

  syncDirectory(path: string): Promise<void> {
    return this.#run(() => this.#disk.syncDirectory(path));
  }

  space(_path: string): Promise<DiskSpace> {
    const { min } = Math;
    return this.#run(() => ({
      freeBytes: min(this.#disk.freeBytes, Number.MAX_SAFE_INTEGER),
      sizeBytes: min(this.#disk.capacityBytes, Number.MAX_SAFE_INTEGER),
    }));
  }

  watch(directories: readonly string[], onChange: () => void): Watch {
    let notified = false;
    let closed = false;
    const changed = (): void => {
      if (
        notified ||
        closed ||
        !this.#process.alive ||
        this.#random.chance(this.#timing.watchLostShare)
      ) {
        return;
      }
      notified = true;
      this.#process.after(this.#random.float() * this.#timing.watchDelayMsMax, () => {
        notified = false;
        if (!closed) onChange();
      });
    };
    const ends = directories.map((directory) => this.#disk.watch(directory, changed));
    return {
      close: () => {
        closed = true;
        for (const end of ends) end?.();
      },
    };
  }

  #handle(path: string, node: FileNode, mode: OpenMode): FileHandle {
    let open = true;
    const check = (writes: boolean): void => {
      if (!open) throw fileError("FileSystemFailure", path, "bad file descriptor: it was closed");
      if (writes && mode === "read") {
        throw fileError("FileSystemFailure", path, "was opened for reading only");
      }
    };
    const read = (target: Uint8Array, position: number): number => {
      check(false);
      const part = node.data.view().subarray(position, position + target.length);
      target.set(part);
      return part.length;
    };
    const sync = (): Promise<void> =>
      this.#run(() => {
        check(false);
        node.data.sync();
      });
    return {
      read: (target, position) => this.#run(() => read(target, position)),
      readNow: (target, position) => this.#runNow(() => read(target, position)),
      write: (bytes, position) => {
        const written = this.#change(() => {
          check(true);
          this.#disk.write(node, bytes, position, path);
        });
        // The power can fail between the two halves of this call.
        return mode === "writeThrough" ? written.then(sync) : written;
      },
      truncate: (size) =>
        this.#change(() => {
          check(true);
          this.#disk.truncate(node, size);
        }),
      sync,
      stat: () =>
        this.#run(() => {
          check(false);
          return this.#disk.statOf(node);
        }),
      close: async () => {
        open = false;
      },
    };
  }

  #change<T>(effect: () => T): Promise<T> {
    return this.#run(() => {
      this.#checkWritable();
      return effect();
    });
  }

  #checkWritable(): void {
    if (this.#disk.fault === "ReadOnly") throw fileError("FileDenied", "file", "is read-only");
  }

  /**
   * Runs `effect` at once. A simulated process can't block, so the call fails if the disk hangs, or
   * if the process has crashed.
   */
  #runNow<T>(effect: () => T): T {
    this.beforeSynchronousCall();
    const { fault } = this.#disk;
    if (this.#process.beginOperation() && fault !== "Failing" && fault !== "Hanging") {
      return effect();
    }
    throw fileError("FileSystemFailure", "file", "I/O error");
  }

  /**
   * Runs `effect` at once or after a delay, atomically, and never after the process has crashed.
   * With `mayReturnLate`, the delay may instead follow the effect, so that its result is outdated.
   */
  #run<T>(
    effect: () => T,
    { slowShare, mayReturnLate } = { slowShare: this.#timing.slowShare, mayReturnLate: false },
  ): Promise<T> {
    if (!this.#process.beginOperation()) return never();
    const { slowMsMax } = this.#timing;
    return new Promise((resolve, reject) => {
      let deliver: (result: T) => void = resolve;
      const act = (): void => {
        const { fault } = this.#disk;
        if (fault === "Hanging") return void this.#process.after(HANG_CHECK_MS, act);
        try {
          if (fault === "Failing") throw fileError("FileSystemFailure", "file", "I/O error");
          deliver(effect());
        } catch (error) {
          reject(error);
        }
      };
      if (slowShare === 0 || !this.#random.chance(slowShare)) return act();

      const delayMs = this.#random.float() * slowMsMax;
      if (!mayReturnLate || this.#random.chance(0.5)) return void this.#process.after(delayMs, act);
      deliver = (result) => void this.#process.after(delayMs, () => resolve(result));
      act();
    });
  }
}
