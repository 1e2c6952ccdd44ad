import { createHmac } from "node:crypto";
import type { Random } from "../../../base/random.ts";
import { TABLE_PREFIX, type Digest } from "../../../log/format/entry.ts";

/** The folder of extra files in keys. */
const EXTRA_FOLDER = "_extra";
/** Characters of the file's name in its key. */
const NAME_MAX = 80;

export interface StoredFile {
  /** The database's name, or `_extra`. */
  readonly folder: string;
  readonly file: string;
  readonly sha256: Digest;
}

/**
 * Names the objects that one epoch uploads. A listing is not encrypted, so a key must not depend on
 * the content in a way that others can compute (docs/decisions/0022). The secret is never stored:
 * readers take keys from entries and snapshots.
 */
export class TableKeys {
  readonly #epoch: number;
  readonly #secret: Uint8Array;
  readonly #retired = new Set<string>();

  constructor(epoch: number, random: Random) {
    this.#epoch = epoch;
    this.#secret = random.bytes(32);
  }

  /** The same file gets the same key until `retire`, so a repeated upload leaves no second object. */
  of(file: StoredFile): string {
    for (let copy = 0; ; copy++) {
      const key = this.#keyOf(file, copy);
      if (!this.#retired.has(key)) return key;
    }
  }

  /**
   * An entry or a snapshot refers to the key. Once none does, a trim may delete its object at any
   * time, so it is never given out again.
   */
  retire(key: string): void {
    this.#retired.add(key);
  }

  #keyOf({ folder, file, sha256 }: StoredFile, copy: number): string {
    const id = createHmac("sha256", this.#secret)
      .update(`${sha256} ${copy} ${folder}/${file}`)
      .digest("hex");
    // RocksDB numbers its files, but a master may name a directory or a file after its content.
    const name = folder === EXTRA_FOLDER ? `${EXTRA_FOLDER}/file` : `db/${safeName(file)}`;
    return `${TABLE_PREFIX}${this.#epoch}/${name}-${id}`;
  }
}

function safeName(file: string): string {
  const name = file.replace(/[^A-Za-z0-9_.=-]/g, "_").slice(-NAME_MAX);
  return /^[A-Za-z0-9_]/.test(name) ? name : `_${name}`;
}
