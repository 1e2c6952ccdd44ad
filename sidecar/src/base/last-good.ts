import { open } from "node:fs/promises";
import { isDeepStrictEqual } from "node:util";
import type { Clock } from "./clock.ts";
import { messageOf } from "./errors.ts";

/** How long a caller waits for files that have become slow, such as those on a dead NFS mount. */
const WAIT_MS = { current: 200, reload: 2000 };
/** A read that has run for this long counts as hung, and causes a warning. */
const HUNG_MS = 10_000;

/** What a `LastGood` reads, and how often. */
export interface LastGoodDeps<T> {
  readonly clock: Clock;
  /** How old the value may be before `current` reads the files again. */
  readonly maxAgeMs: number;
  /** Names the files in the warning, such as "The CA in /etc/ca.crt". */
  readonly what: string;
  /** Reads the value from the files. Throws if they are missing or invalid. */
  readonly read: (previous: T | undefined) => Promise<T>;
}

/**
 * Caches the last good value from files that others can change, such as a mounted Secret. After the
 * first successful read, callers keep getting that value while the files are missing, invalid or
 * too slow to read.
 */
export class LastGood<T> {
  readonly #deps: LastGoodDeps<T>;
  #value: T | undefined;
  #reading: Promise<T> | undefined;
  #startedMs = -Infinity;
  #failure: string | undefined;

  constructor(deps: LastGoodDeps<T>) {
    this.#deps = deps;
  }

  /**
   * Returns a warning for the user while the last good value stands in for files that can't be
   * read. Undefined if the files are fine, or if there never was a value.
   */
  get warning(): string | undefined {
    const isHung = this.#reading !== undefined && this.#ageMs >= HUNG_MS;
    const failure = isHung ? "the read hangs" : this.#failure;
    if (failure === undefined || this.#value === undefined) return undefined;
    return `${this.#deps.what} can't be read again: ${failure.replace(/\.$/, "")}. The last good version stays in use until this process exits. Correct the files before a restart.`;
  }

  /**
   * Returns the value, after reading the files again if it is older than `maxAgeMs`. Falls back to
   * the last good value if that read fails or takes more than 200 ms, so it throws only if there
   * never was a value. The result is the same object until the content changes.
   */
  async current(): Promise<T> {
    const isFresh = this.#reading === undefined && this.#ageMs < this.#deps.maxAgeMs;
    return isFresh && this.#value !== undefined ? this.#value : await this.#read(WAIT_MS.current);
  }

  /**
   * Reads the files now and returns their value. Falls back to the last good value if the read
   * fails or takes more than 2 s. Throws only if there never was a value.
   */
  async reload(): Promise<T> {
    if (this.#reading !== undefined) await this.#read(WAIT_MS.reload).catch(() => undefined);
    return await this.#read(WAIT_MS.reload);
  }

  /** Returns the time since the latest read began. */
  get #ageMs(): number {
    return this.#deps.clock.monotonicMs() - this.#startedMs;
  }

  /**
   * Starts a read of the files, or joins the running one, and returns its result. Once that read
   * has run for `waitMs`, returns the last good value instead, if there is one. Only one read runs
   * at a time, because a read that hangs blocks a thread.
   */
  async #read(waitMs: number): Promise<T> {
    this.#reading ??= this.#readFiles().finally(() => {
      this.#reading = undefined;
    });
    const reading = this.#reading;
    const known = this.#value;
    if (known === undefined) return await reading;

    const leftMs = waitMs - this.#ageMs;
    if (leftMs <= 0) return known;
    const late = Promise.withResolvers<T>();
    const timer = this.#deps.clock.after(leftMs, () => late.resolve(known));
    return await Promise.race([reading, late.promise]).finally(() => timer.cancel());
  }

  /**
   * Reads the files, and stores and returns their value. After a failure it records the reason and
   * returns the last good value, or throws if there is none.
   */
  async #readFiles(): Promise<T> {
    this.#startedMs = this.#deps.clock.monotonicMs();
    const known = this.#value;
    try {
      const found = await this.#deps.read(known);
      this.#failure = undefined;
      this.#value = known !== undefined && isDeepStrictEqual(found, known) ? known : found;
      return this.#value;
    } catch (error) {
      if (known === undefined) throw error;
      this.#failure = messageOf(error);
      return known;
    }
  }
}

/**
 * Reads a whole text file with a limit on the memory that it takes. Throws if the file is larger
 * than `bytesMax`.
 */
export async function readSmallFile(path: string, bytesMax: number): Promise<string> {
  const file = await open(path, "r");
  try {
    const parts: Buffer[] = [];
    for (let size = 0; size <= bytesMax;) {
      const { bytesRead, buffer } = await file.read();
      if (bytesRead === 0) return Buffer.concat(parts).toString();
      parts.push(buffer.subarray(0, bytesRead));
      size += bytesRead;
    }
    throw new Error(`it has more than ${bytesMax} bytes`);
  } finally {
    await file.close();
  }
}
