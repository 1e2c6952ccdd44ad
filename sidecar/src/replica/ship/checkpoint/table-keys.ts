import { createHmac } from "node:crypto";
import type { Random } from "../../../base/random.ts";
import { TABLE_PREFIX, type Digest } from "../../../log/format/entry.ts";

/** The folder of extra files in keys. */
const EXTRA_FOLDER = "_extra";
/** The most characters of a file's name that appear in its key. */
const NAME_MAX = 80;

/** What the key of an uploaded file is derived from. */
export interface StoredFile {
  /** The database's name, or `_extra`. */
  readonly folder: string;
  readonly file: string;
  readonly sha256: Digest;
}

/**
 * Chooses the bucket keys for the objects that one epoch uploads. A listing of the bucket is not
 * encrypted, so a key must not depend on the content in a way that others can compute. Keys
 * therefore contain an HMAC with a random secret. The secret is never stored, because readers take
 * the keys from entries and snapshots.
 */
export class TableKeys {
  readonly #epoch: number;
  readonly #secret: Uint8Array;
  readonly #retired = new Set<string>();

  constructor(epoch: number, random: Random) {
    this.#epoch = epoch;
    this.#secret = random.bytes(32);
  }

  /**
   * Returns the bucket key for a file. The same file gets the same key until `retire`, so a
   * repeated upload leaves no second object.
   */
  keyFor(file: StoredFile): string {
    for (let copy = 0; ; copy++) {
      const key = this.#keyOf(file, copy);
      if (!this.#retired.has(key)) return key;
    }
  }

  /**
   * Ensures that this key is never given out again. Call it when an entry or a snapshot refers to
   * the key, or its object is given up. A trim may delete the object at any time once nothing
   * refers to it.
   */
  retire(key: string): void {
    this.#retired.add(key);
  }

  /** Computes a bucket key for the file. Each value of `copy` gives another key. */
  #keyOf({ folder, file, sha256 }: StoredFile, copy: number): string {
    const id = createHmac("sha256", this.#secret)
      .update(`${sha256} ${copy} ${folder}/${file}`)
      .digest("hex");
    // Only RocksDB's numbered file names appear in keys, because a master may name a directory or a
    // file after its content.
    const name = folder === EXTRA_FOLDER ? `${EXTRA_FOLDER}/file` : `db/${safeName(file)}`;
    return `${TABLE_PREFIX}${this.#epoch}/${name}-${id}`;
  }
}

/**
 * Returns the end of a file name for use in a key, with underscores in place of unsafe characters.
 */
function safeName(file: string): string {
  const name = file.replace(/[^A-Za-z0-9_.=-]/g, "_").slice(-NAME_MAX);
  return /^[A-Za-z0-9_]/.test(name) ? name : `_${name}`;
}
