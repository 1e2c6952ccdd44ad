import { extendCrc } from "../../rocksdb/crc32c.ts";
import { MetaMasterError } from "../../base/errors.ts";
import {
  ENTRY_BODY_BYTES_MAX,
  MIB,
  type Operation,
  type ReadEntry,
} from "../../log/format/entry.ts";
import { MutableFileSet } from "../../log/format/mutable-file-set.ts";
import type { FileSet } from "../../log/format/file-set.ts";
import type { ReplicaDeps } from "./replica-deps.ts";

/**
 * Entries of an open group are kept in memory up to this size. The others are read again when the
 * group takes effect.
 */
const KEPT_BYTES_MAX = 16 * MIB;

/**
 * A placeholder for bytes whose content doesn't matter. Never written to, so it takes no memory.
 */
const blank = new Uint8Array(ENTRY_BODY_BYTES_MAX);

/**
 * An entry that took effect. `entry` lacks the bytes of its append operations; `load` returns the
 * complete entry.
 */
export interface EffectiveEntry {
  readonly entry: ReadEntry;
  load(signal: AbortSignal): Promise<ReadEntry>;
}

/**
 * Applies log entries to a file set in memory.
 *
 * Several entries can form a group, which takes effect only with its last entry
 * (docs/reference/formats.md#groups). A group may be too large for the memory, so the builder keeps
 * only some of its appended bytes, and reads the rest from the bucket again on demand.
 */
export class FileSetBuilder {
  readonly #replica: Pick<ReplicaDeps, "reader" | "layout">;
  readonly #fileSet: MutableFileSet;
  /** Complete entries of the open group, by slot. */
  readonly #kept = new Map<number, ReadEntry>();
  #keptBytes = 0;

  constructor(replica: Pick<ReplicaDeps, "reader" | "layout">, fileSet: FileSet) {
    this.#replica = replica;
    this.#fileSet = new MutableFileSet(fileSet);
  }

  /** Returns the file set that the entries have built so far. Each `push` changes it in place. */
  get fileSet(): MutableFileSet {
    return this.#fileSet;
  }

  /**
   * Applies the next entry to the file set, and returns the entries that take effect with it, in
   * order. Throws `HistoryInvalid`, or `ImagePathInvalid` if the entry has a file that this member
   * must not write. After an error the builder can't be used any more.
   */
  push(entry: ReadEntry): readonly EffectiveEntry[] {
    this.#replica.layout.checkOperations(entry.operations);
    if (entry.header.kind === "claim") this.#forgetGroup();

    const bytes = appendedBytes(entry);
    if (this.#keptBytes + bytes <= KEPT_BYTES_MAX) {
      this.#kept.set(entry.position.slot, entry);
      this.#keptBytes += bytes;
    }

    const effective = this.#fileSet.push(withoutAppendedBytes(entry));
    const effects = effective.map((each) =>
      this.#effectiveEntry(each, each.position.slot === entry.position.slot ? entry : undefined),
    );

    if (entry.header.kind === "wal" || entry.header.kind === "checkpoint") {
      if (effective.length > 0) this.#forgetGroup();
    } else {
      this.#forget(entry.position.slot);
    }
    return effects;
  }

  /**
   * Pairs an entry that lacks its appended bytes with a `load` function for the complete entry.
   * `load` returns `whole` or a cached copy, or else reads the slot again and throws
   * `HistoryChanged` if it differs.
   */
  #effectiveEntry(entry: ReadEntry, whole: ReadEntry | undefined): EffectiveEntry {
    const kept = whole ?? this.#kept.get(entry.position.slot);
    if (kept !== undefined) return { entry, load: async () => kept };
    return {
      entry,
      load: async (signal) => {
        const { slot, chain } = entry.position;
        const again = await this.#replica.reader.read(slot, signal);
        if (again?.position.chain === chain) return again;
        const what = again === undefined ? "disappeared" : "changed";
        throw new MetaMasterError(
          "HistoryChanged",
          `The entry in slot ${slot} ${what} after it was read.`,
          { details: { slot } },
        );
      },
    };
  }

  /** Drops the cached entry of this slot, if there is one. */
  #forget(slot: number): void {
    const entry = this.#kept.get(slot);
    if (entry === undefined) return;
    this.#kept.delete(slot);
    this.#keptBytes -= appendedBytes(entry);
  }

  /** Drops all cached entries. */
  #forgetGroup(): void {
    this.#kept.clear();
    this.#keptBytes = 0;
  }
}

/** Returns the total number of bytes in the entry's append operations. */
function appendedBytes(entry: ReadEntry): number {
  let bytes = 0;
  for (const operation of entry.operations) {
    if (operation.type === "append") bytes += operation.bytes.length;
  }
  return bytes;
}

/**
 * Returns a copy of the entry in which checksums and placeholders replace the appended bytes, to
 * save memory.
 */
function withoutAppendedBytes(entry: ReadEntry): ReadEntry {
  return { ...entry, operations: entry.operations.map(withoutBytes) };
}

/**
 * Returns a copy of an append operation with the CRC32C of its bytes, and a placeholder of the same
 * length instead of them. Returns other operations unchanged.
 */
function withoutBytes(operation: Operation): Operation {
  if (operation.type !== "append" || operation.bytes.length > blank.length) return operation;
  const crc32c = extendCrc(0, operation.bytes);
  return { ...operation, crc32c, bytes: blank.subarray(0, operation.bytes.length) };
}
