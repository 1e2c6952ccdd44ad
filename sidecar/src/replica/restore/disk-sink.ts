import { MIB, type ReplicatedPath } from "../../log/format/entry.ts";
import type { FileSet } from "../../log/format/file-set.ts";
import type { DiskFileSet } from "../disk/disk-file-set.ts";
import type { ReplicaDeps } from "../disk/replica-deps.ts";
import type { AppendSink } from "./log-replay.ts";

const SMALL_APPEND_BYTES = 32 * 1024;

interface PendingWrite {
  readonly offset: number;
  end: number;
  readonly parts: Uint8Array[];
}

/** Writes the replayed bytes of WALs and MANIFESTs to the disk, unless it already has them. */
export class DiskSink implements AppendSink {
  readonly #replica: ReplicaDeps;
  readonly #disk: DiskFileSet;
  /** Consecutive small appends that will become one write, by local path. */
  readonly #pending = new Map<string, PendingWrite>();
  #pendingBytes = 0;
  writtenBytes = 0;

  constructor(replica: ReplicaDeps, disk: DiskFileSet) {
    this.#replica = replica;
    this.#disk = disk;
  }

  /**
   * Writes bytes to a file at `offset`, unless it already has them. A file at that path that is not
   * MetaMaster's moves to quarantine first. Small appends are buffered, so call `finish` at the
   * end.
   */
  async append(file: ReplicatedPath, offset: number, bytes: Uint8Array): Promise<void> {
    const local = this.#replica.layout.toLocal(file);
    const isLarge = bytes.length >= SMALL_APPEND_BYTES;
    const isNext = (this.#pending.get(local)?.end ?? offset) === offset;
    if (isLarge || !isNext || this.#pendingBytes >= MIB) await this.#flush();
    if (isLarge) return await this.#write(local, offset, bytes);

    const pending = this.#pending.get(local) ?? { offset, end: offset, parts: [] };
    this.#pending.set(local, pending);
    // Copy the bytes, because a view would keep the whole entry in memory.
    pending.parts.push(Buffer.from(bytes));
    pending.end += bytes.length;
    this.#pendingBytes += bytes.length;
  }

  /** Writes the buffered appends, and truncates WALs and MANIFESTs to their sizes in the file set. */
  async finish(fileSet: FileSet): Promise<void> {
    await this.#flush();
    for (const [path, file] of fileSet.files) {
      if (file.kind === "append") {
        await this.#disk.appends.truncate(this.#replica.layout.toLocal(path), file.size);
      }
    }
  }

  /** Writes all buffered appends, without a sync. */
  async #flush(): Promise<void> {
    for (const [local, { offset, parts }] of this.#pending) {
      await this.#write(local, offset, Buffer.concat(parts));
    }
    this.#pending.clear();
    this.#pendingBytes = 0;
  }

  /**
   * Writes bytes unless the file already has them, and counts them in `writtenBytes`. A file at
   * that path that is not MetaMaster's moves to quarantine first.
   */
  async #write(local: string, offset: number, bytes: Uint8Array): Promise<void> {
    await this.#disk.own.takeOwnership([{ local }]);
    const written = await this.#disk.appends.writeIfDifferent(local, offset, bytes);
    if (written) this.writtenBytes += bytes.length;
  }
}
