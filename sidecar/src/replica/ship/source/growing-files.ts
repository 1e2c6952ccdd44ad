import { createHash, type Hash } from "node:crypto";
import { hasCode } from "../../../base/errors.ts";
import type { FileHandle, FileStat, FileSystem } from "../../../base/file-system.ts";
import { MIB, type Digest, type ImagePath } from "../../../formats/entry.ts";
import { hashOf } from "../../disk/file-digests.ts";
import { isSettledAt, type FileClock } from "./file-clock.ts";

/** Compared at the beginning and at the end of the shipped bytes whenever the file has grown. */
const EDGE_BYTES = 16 * 1024;
/** Up to this size all shipped bytes are compared every time. */
const COMPARED_BYTES_MAX = MIB;

/** What the log has of a file. */
interface Shipped {
  readonly inode: bigint;
  size: number;
  /** When the file was compared last, or measured for the entry that carries its last bytes. */
  modifiedNs: bigint;
  /** The first and the last bytes, at most `EDGE_BYTES` of each. */
  head: Uint8Array;
  tail: Uint8Array;
  /** Of all bytes. Undefined if another epoch shipped them and the file hasn't grown since. */
  hash: Hash | undefined;
  /** It has grown, and only its edges were compared. */
  isMiddleUnchecked?: boolean;
  /** The digests of the sizes that entries in flight make durable, oldest first. */
  readonly inFlight: { readonly size: number; readonly hash: Hash }[];
  /** The last digest that all bytes on the disk were compared with, when the file was settled. */
  compared: { readonly sha256: Digest; readonly modifiedNs: bigint } | undefined;
}

/** A file that was to be shipped whole. */
interface Attempt {
  readonly inode: bigint;
  readonly size: number;
  /** Undefined if it was the first attempt. */
  readonly head: Uint8Array | undefined;
}

/** What the durable image has of a file. */
export interface DurableBytes {
  readonly size: number;
  /** Undefined if the file must not have changed since this epoch began. */
  readonly sha256: Digest | undefined;
}

/**
 * Knows which bytes of growing extra files are in the log, to prove that a file only grew. If it
 * did, only its new bytes are shipped.
 */
export class GrowingFiles {
  readonly #fs: FileSystem;
  readonly #clock: FileClock;
  readonly #files = new Map<ImagePath, Shipped>();
  readonly #attempts = new Map<ImagePath, Attempt>();

  constructor(fs: FileSystem, clock: FileClock) {
    this.#fs = fs;
    this.#clock = clock;
  }

  /** The disk has the file exactly as the image. Call it before the master starts. */
  async begin(file: ImagePath, local: string, size: number): Promise<void> {
    await this.#withFile(local, async (handle, { inode, modifiedNs, size: there }) => {
      if (there !== size) return;
      const length = Math.min(EDGE_BYTES, size);
      const head = await readAt(handle, 0, length);
      const tail = await readAt(handle, size - length, length);
      const unknown = { hash: undefined, inFlight: [], compared: undefined };
      this.#files.set(file, { inode, modifiedNs, size, head, tail, ...unknown });
    });
  }

  /** Another one once the file is shipped from its start again; undefined if it does not grow. */
  identityOf(file: ImagePath): object | undefined {
    return this.#files.get(file);
  }

  /** Does the file still begin with the bytes that the log has of it? */
  async beginsAsShipped(
    file: ImagePath,
    handle: FileHandle,
    { inode, size, modifiedNs }: FileStat,
    signal: AbortSignal,
  ): Promise<boolean> {
    const known = this.#files.get(file);
    if (known?.inode !== inode || size < known.size) return false;
    const { head, tail } = known;
    if (!same(head, await readAt(handle, 0, head.length))) return false;
    if (!same(tail, await readAt(handle, known.size - tail.length, tail.length))) return false;
    const hasGrown = size > known.size;
    const isSame = !hasGrown && modifiedNs === known.modifiedNs;
    if (isSame && known.hash === undefined) return true;
    // If the file has another time and didn't grow, the change may be anywhere.
    const isAppended = hasGrown || isSame;
    if (isAppended && known.size > COMPARED_BYTES_MAX && known.hash !== undefined) {
      known.isMiddleUnchecked ||= hasGrown;
      return true;
    }
    const hash = await hashOf(handle, { offset: 0, size: known.size }, signal);
    if (known.hash === undefined) known.hash = hasGrown ? hash : undefined;
    else if (known.hash.copy().digest("hex") !== hash.digest("hex")) return false;
    else known.modifiedNs = modifiedNs;
    return known.hash !== undefined;
  }

  /**
   * Call it before a file is shipped whole. True if that was tried before and the master has only
   * appended since: then it may never stay the same for long enough.
   */
  async growsWhileRead(
    file: ImagePath,
    local: string,
    { inode, size }: FileStat,
  ): Promise<boolean> {
    const before = this.#attempts.get(file);
    const hasGrown = before?.inode === inode && before.size < size;
    const length = Math.min(EDGE_BYTES, size);
    const head = hasGrown
      ? await this.#withFile(local, (handle) => readAt(handle, 0, length))
      : undefined;
    this.#attempts.set(file, { inode, size, head });
    if (head === undefined || before?.head === undefined) return false;
    return same(before.head, head.subarray(0, before.head.length));
  }

  /** The files whose middle the master may have changed while it appended to them. */
  uncheckedMiddles(): ImagePath[] {
    return [...this.#files].flatMap(([file, known]) =>
      known.isMiddleUnchecked === true ? [file] : [],
    );
  }

  /** All files of the last attempt are shipped. */
  attemptsEnded(): void {
    this.#attempts.clear();
  }

  /** These bytes are in the next entry. Offset 0 begins a new file. */
  append(
    file: ImagePath,
    { inode, modifiedNs }: FileStat,
    offset: number,
    bytes: Uint8Array,
  ): void {
    let known = this.#files.get(file);
    if (known === undefined || offset === 0) {
      const nothing = { head: new Uint8Array(0), tail: new Uint8Array(0), size: 0 };
      const hash = createHash("sha256");
      known = { inode, modifiedNs, ...nothing, hash, inFlight: [], compared: undefined };
      this.#files.set(file, known);
    }
    known.size = offset + bytes.length;
    known.modifiedNs = modifiedNs;
    if (known.head.length < EDGE_BYTES)
      known.head = Buffer.concat([known.head, bytes.subarray(0, EDGE_BYTES - known.head.length)]);
    known.tail = Buffer.concat([known.tail, bytes.subarray(-EDGE_BYTES)]).subarray(-EDGE_BYTES);
    known.hash?.update(bytes);
    if (known.hash !== undefined)
      known.inFlight.push({ size: known.size, hash: known.hash.copy() });
  }

  /** The log has the file as a whole now, or no longer. */
  forget(file: ImagePath): void {
    this.#files.delete(file);
  }

  /** An entry with the file's bytes up to `size` is durable. */
  durable(file: ImagePath, size: number): void {
    const inFlight = this.#files.get(file)?.inFlight ?? [];
    while (inFlight[0] !== undefined && inFlight[0].size < size) inFlight.shift();
  }

  /** Undefined if a later entry replaces the file. */
  durableBytes(file: ImagePath): DurableBytes | undefined {
    const known = this.#files.get(file);
    if (known === undefined) return undefined;
    const [durable] = known.inFlight;
    if (durable === undefined) return { size: known.size, sha256: undefined };
    return { size: durable.size, sha256: durable.hash.copy().digest("hex") };
  }

  /** Does the file on the disk begin with these bytes? Reads all of them, unless it did before. */
  async beginsWith(
    file: ImagePath,
    local: string,
    { size, sha256 }: DurableBytes,
    signal: AbortSignal,
  ): Promise<boolean> {
    const known = this.#files.get(file);
    const now = await this.#clock.now();
    const begins = await this.#withFile(local, async (handle, stat) => {
      if (known?.inode !== stat.inode) return false;
      if (sha256 === undefined) return stat.size === size && stat.modifiedNs === known.modifiedNs;
      const { compared } = known;
      if (compared?.sha256 === sha256 && compared.modifiedNs === stat.modifiedNs) return true;
      if ((await hashOf(handle, { offset: 0, size }, signal)).digest("hex") !== sha256)
        return false;
      if (isSettledAt(stat, now)) known.compared = { sha256, modifiedNs: stat.modifiedNs };
      return true;
    });
    return begins ?? false;
  }

  /** Undefined if the file is gone. */
  async #withFile<T>(
    local: string,
    use: (handle: FileHandle, stat: FileStat) => Promise<T>,
  ): Promise<T | undefined> {
    let handle: FileHandle;
    try {
      handle = await this.#fs.open(local, "read");
    } catch (error) {
      if (hasCode(error, "FileNotFound")) return undefined;
      throw error;
    }
    try {
      return await use(handle, await handle.stat());
    } finally {
      await handle.close();
    }
  }
}

async function readAt(handle: FileHandle, offset: number, length: number): Promise<Uint8Array> {
  const bytes = new Uint8Array(length);
  return bytes.subarray(0, await handle.read(bytes, offset));
}

function same(left: Uint8Array, right: Uint8Array): boolean {
  return Buffer.compare(left, right) === 0;
}
