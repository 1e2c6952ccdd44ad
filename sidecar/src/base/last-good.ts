import { open } from "node:fs/promises";
import { isDeepStrictEqual } from "node:util";
import type { Clock } from "./clock.ts";
import { messageOf } from "./errors.ts";

/** How long a caller waits for files that have become slow, such as those on a dead NFS mount. */
const WAIT_MS = { current: 200, reload: 2000 };
const HUNG_MS = 10_000;

export interface LastGoodDeps<T> {
  readonly clock: Clock;
  /** The files are read again when they are needed after this time. */
  readonly maxAgeMs: number;
  /** Names the files in the warning, such as "The CA in /etc/ca.crt". */
  readonly what: string;
  /** Throws if the files are missing or invalid. */
  readonly read: (previous: T | undefined) => Promise<T>;
}

/**
 * Keeps the last good value from files that others can change, such as a mounted Secret. Once it
 * was read, files that are missing, invalid or hung never replace it, and never fail or stall a
 * caller.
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

  /** Why the files can't be used, while an earlier value takes their place. */
  get warning(): string | undefined {
    const isHung = this.#reading !== undefined && this.#ageMs >= HUNG_MS;
    const failure = isHung ? "reading them doesn't end" : this.#failure;
    if (failure === undefined || this.#value === undefined) return undefined;
    return `${this.#deps.what} can't be read again: ${failure.replace(/\.$/, "")}. The last good version stays in use until this process ends. Correct the files before a restart.`;
  }

  /** Returns the same object until the content changes. Throws only if there never was a value. */
  async current(): Promise<T> {
    const isFresh = this.#reading === undefined && this.#ageMs < this.#deps.maxAgeMs;
    return isFresh && this.#value !== undefined ? this.#value : await this.#read(WAIT_MS.current);
  }

  /** Like `current`, but reads the files now. */
  async reload(): Promise<T> {
    if (this.#reading !== undefined) await this.#read(WAIT_MS.reload).catch(() => undefined);
    return await this.#read(WAIT_MS.reload);
  }

  get #ageMs(): number {
    return this.#deps.clock.monotonicMs() - this.#startedMs;
  }

  /** One read at a time, because one that hangs blocks a thread. */
  async #read(waitMs: number): Promise<T> {
    const reading = (this.#reading ??= this.#readFiles().finally(
      () => (this.#reading = undefined),
    ));
    const known = this.#value;
    if (known === undefined) return await reading;
    const leftMs = waitMs - this.#ageMs;
    if (leftMs <= 0) return known;
    const late = Promise.withResolvers<T>();
    const timer = this.#deps.clock.after(leftMs, () => late.resolve(known));
    return await Promise.race([reading, late.promise]).finally(() => timer.cancel());
  }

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
