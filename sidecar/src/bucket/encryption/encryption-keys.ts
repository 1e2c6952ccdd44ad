import { createHash, createSecretKey } from "node:crypto";
import { readdir } from "node:fs/promises";
import { join } from "node:path";
import type { Clock } from "../../base/clock.ts";
import { messageOf, MetaMasterError } from "../../base/errors.ts";
import { LastGood, readSmallFile } from "../../base/last-good.ts";
import { SystemClock } from "../../base/system/system-clock.ts";
import type { EncryptionKey } from "./object-cipher.ts";

const FILE_BYTES_MAX = 1024;
const SECRET_BYTES = 32;
const CHECK_MS = 1000;

/**
 * The keys in a directory, such as a mounted Secret: one per file, as `openssl rand -base64 32`
 * writes them. Objects are written with the one whose file name sorts last, and read with all. A
 * key that is added later is found when an object needs it, and no key is ever forgotten.
 */
export class EncryptionKeys {
  readonly #directory: string;
  /** The key for new objects. It is chosen when the directory is opened, and never changes. */
  readonly newest: EncryptionKey;
  #all: readonly EncryptionKey[];
  /** The result of the last read that succeeded. */
  #inFiles: readonly EncryptionKey[] = [];
  /** Reads the files again, and finds out whether this member would have its keys after a restart. */
  readonly #check: LastGood<true>;

  private constructor(
    directory: string,
    newest: EncryptionKey,
    all: readonly EncryptionKey[],
    clock: Clock,
  ) {
    this.#directory = directory;
    this.newest = newest;
    this.#all = all;

    const read = async (previous: true | undefined): Promise<true> => {
      if (previous === undefined) return true;
      const found = await readKeys(directory);
      this.#inFiles = found;
      const lost = this.#all.find((key) => !has(found, key));
      if (lost === undefined) return true;
      throw new Error(`the key ${Buffer.from(lost.id).toString("hex")} is gone from ${directory}`);
    };
    this.#check = new LastGood({ clock, maxAgeMs: CHECK_MS, what: "The encryption keys", read });
  }

  /**
   * Reads all keys in `directory`. Throws `BucketEncryptionKeyInvalid` if there is none, or if a
   * file can't be read or is not a key.
   */
  static async open(directory: string, clock: Clock = new SystemClock()): Promise<EncryptionKeys> {
    const all = await readKeys(directory);
    const newest = all.at(-1);
    if (newest === undefined) throw invalid(directory, "it has no files");
    const keys = new EncryptionKeys(directory, newest, all, clock);
    // Once `LastGood` has a first value, none of its reads fails or stalls the caller.
    await keys.#check.current();
    return keys;
  }

  /**
   * Returns a warning if the last check found the files unusable or a known key gone. Also starts
   * the next check in the background if it is due.
   */
  get warning(): string | undefined {
    void this.#check.current();
    return this.#check.warning;
  }

  /**
   * Returns the key with this ID. If it is unknown, this reads the directory again and adds the new
   * keys. Throws `BucketEncryptionKeyMissing` if the key is still unknown, also if the files are
   * broken. `object` says in the message which object needs the key.
   */
  async find(id: Uint8Array, object: string): Promise<EncryptionKey> {
    const find = (): EncryptionKey | undefined =>
      this.#all.find((key) => Buffer.compare(key.id, id) === 0);
    const known = find();
    if (known !== undefined) return known;

    await this.#check.reload();
    this.#all = [...this.#all, ...this.#inFiles.filter((key) => !has(this.#all, key))];
    const added = find();
    if (added !== undefined) return added;

    const hex = Buffer.from(id).toString("hex");
    const { warning } = this.#check;
    const why = warning === undefined ? "" : ` ${warning}`;
    throw new MetaMasterError(
      "BucketEncryptionKeyMissing",
      `${object} is encrypted with the key ${hex}, which is not in ${this.#directory}.${why}`,
      { details: { key: hex, directory: this.#directory } },
    );
  }
}

/** Returns whether `keys` contains a key with the same ID. */
function has(keys: readonly EncryptionKey[], { id }: EncryptionKey): boolean {
  return keys.some((key) => Buffer.compare(key.id, id) === 0);
}

/**
 * Reads the keys in a directory, sorted by file name, and skips names that begin with a dot. Throws
 * `BucketEncryptionKeyInvalid`.
 */
async function readKeys(directory: string): Promise<readonly EncryptionKey[]> {
  try {
    // A mounted Secret also has `..data` and other links to directories.
    const names = (await readdir(directory)).filter((name) => !name.startsWith(".")).toSorted();
    const keys: EncryptionKey[] = [];
    // Read one file at a time, because each read that hangs blocks a thread.
    for (const name of names) {
      keys.push(keyOf(await readSmallFile(join(directory, name), FILE_BYTES_MAX), name));
    }
    return keys;
  } catch (error) {
    throw invalid(directory, messageOf(error), error);
  }
}

/**
 * Parses the base64 text of the key file `name`, and derives the key's ID from a hash of the
 * secret. Throws unless the secret has 32 bytes.
 */
function keyOf(text: string, name: string): EncryptionKey {
  const secret = Buffer.from(text.trim(), "base64");
  if (secret.length !== SECRET_BYTES) {
    throw new Error(`${name} has ${secret.length} bytes after decoding, not ${SECRET_BYTES}`);
  }
  return {
    id: createHash("sha256").update("metamaster key id").update(secret).digest().subarray(0, 8),
    secret: createSecretKey(secret),
  };
}

/** Builds the `BucketEncryptionKeyInvalid` error for a directory of keys that can't be used. */
function invalid(directory: string, why: string, cause?: unknown): MetaMasterError {
  return new MetaMasterError(
    "BucketEncryptionKeyInvalid",
    `The encryption keys in ${directory} can't be used: ${why}.`,
    { cause, details: { directory } },
  );
}
