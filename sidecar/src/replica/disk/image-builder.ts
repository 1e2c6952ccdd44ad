import { extendCrc } from "../../rocksdb/crc32c.ts";
import { MetaMasterError } from "../../base/errors.ts";
import {
  ENTRY_BODY_BYTES_MAX,
  MIB,
  type Operation,
  type ReadEntry,
} from "../../log/format/entry.ts";
import { Image } from "../../log/format/image.ts";
import type { ImageState } from "../../log/format/image-state.ts";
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
 * Applies log entries to an image in memory. An open group may be larger than the memory that this
 * uses.
 */
export class ImageBuilder {
  readonly #replica: Pick<ReplicaDeps, "reader" | "layout">;
  readonly #image: Image;
  readonly #kept = new Map<number, ReadEntry>();
  #keptBytes = 0;

  constructor(replica: Pick<ReplicaDeps, "reader" | "layout">, image: ImageState) {
    this.#replica = replica;
    this.#image = new Image(image);
  }

  get image(): Image {
    return this.#image;
  }

  /**
   * Returns the entries that take effect with this one, in order. Throws `HistoryInvalid`, and like
   * `ImageLayout.check` if the entry names a file that this member must not write. After that the
   * builder can't be used any more.
   */
  push(entry: ReadEntry): readonly EffectiveEntry[] {
    this.#replica.layout.checkOperations(entry.operations);
    if (entry.header.kind === "claim") this.#forgetGroup();
    const bytes = bytesOf(entry);
    if (this.#keptBytes + bytes <= KEPT_BYTES_MAX) {
      this.#kept.set(entry.position.slot, entry);
      this.#keptBytes += bytes;
    }
    const effective = this.#image.push(stripped(entry));
    const effects = effective.map((each) =>
      this.#effectiveEntry(each, each.position.slot === entry.position.slot ? entry : undefined),
    );
    if (entry.header.kind === "wal" || entry.header.kind === "checkpoint") {
      if (effective.length > 0) this.#forgetGroup();
    } else this.#forget(entry.position.slot);
    return effects;
  }

  #effectiveEntry(entry: ReadEntry, whole: ReadEntry | undefined): EffectiveEntry {
    const kept = whole ?? this.#kept.get(entry.position.slot);
    if (kept !== undefined) return { entry, load: async () => kept };
    return {
      entry,
      load: async (signal) => {
        const { slot, chain } = entry.position;
        const again = await this.#replica.reader.read(slot, signal);
        if (again?.position.chain === chain) return again;
        throw new MetaMasterError(
          "HistoryChanged",
          `The entry in slot ${slot} ${again === undefined ? "disappeared" : "changed"} after it was read.`,
          { details: { slot } },
        );
      },
    };
  }

  #forget(slot: number): void {
    const entry = this.#kept.get(slot);
    if (entry === undefined) return;
    this.#kept.delete(slot);
    this.#keptBytes -= bytesOf(entry);
  }

  #forgetGroup(): void {
    this.#kept.clear();
    this.#keptBytes = 0;
  }
}

function bytesOf(entry: ReadEntry): number {
  let bytes = 0;
  for (const operation of entry.operations)
    if (operation.type === "append") bytes += operation.bytes.length;
  return bytes;
}

function stripped(entry: ReadEntry): ReadEntry {
  return { ...entry, operations: entry.operations.map(withoutBytes) };
}

function withoutBytes(operation: Operation): Operation {
  if (operation.type !== "append" || operation.bytes.length > blank.length) return operation;
  const crc32c = extendCrc(0, operation.bytes);
  return { ...operation, crc32c, bytes: blank.subarray(0, operation.bytes.length) };
}
