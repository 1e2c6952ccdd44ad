import { constants, fstatSync, openSync, write } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { errnoOf } from "./system/node-file-errors.ts";

/**
 * How much output is kept for a reader that pauses. The master may fill only half of it, so that
 * our own lines still fit.
 */
const BUFFERED_BYTES_MAX = { sidecar: 2 << 20, master: 1 << 20 } as const;
/** The least that a queued text counts toward the limit, because its objects take memory too. */
const TEXT_BYTES_MIN = 128;
const RETRY_MS = 10;
const BURST_MS_MAX = 200;
const FLUSH_MS_MAX = 1000;
const NEWLINE = 10;

/** The process whose lines are written. */
export type OutputSource = keyof typeof BUFFERED_BYTES_MAX;

interface Text {
  readonly source: OutputSource;
  readonly bytes: Buffer;
}

/**
 * Writes lines to standard output or standard error of this process. It never blocks and never
 * throws: lines that the reader doesn't take are dropped and counted.
 */
export class Output {
  /** How many lines of each source were dropped so far. */
  readonly dropped: Record<OutputSource, number> = { sidecar: 0, master: 0 };
  readonly #open: () => number;
  #descriptor: number | undefined;
  #queue: Text[] = [];
  #bufferedBytes = 0;
  /** Whether the reader was too slow for `untilRoom`, and has not caught up since. */
  #isLate = false;
  #writing: Promise<void> | undefined;

  /** Creates an output that calls `open` before its first write to get the file descriptor. */
  constructor(open: () => number) {
    this.#open = open;
  }

  /**
   * Queues whole lines to be written in the background. Drops and counts them if the buffer is
   * full.
   */
  write(text: string | Buffer, source: OutputSource = "sidecar"): void {
    const each = { source, bytes: typeof text === "string" ? Buffer.from(text) : text };
    if (this.#bufferedBytes + sizeOf(each) > BUFFERED_BYTES_MAX[source]) {
      return this.#countDropped(each);
    }

    this.#bufferedBytes += sizeOf(each);
    this.#queue.push(each);
    this.#writing ??= this.#writeQueue();
  }

  /**
   * Returns a promise that resolves when the buffer has drained, or after 200 ms. A writer that can
   * pause awaits it, so that a burst loses no line while the reader keeps up.
   *
   * Returns undefined if the writer should not wait: either the buffer has enough space, or an
   * earlier wait timed out and the reader has not caught up since.
   */
  untilRoom(): Promise<void> | undefined {
    if (this.#isLate || this.#bufferedBytes < BUFFERED_BYTES_MAX.master / 2) return undefined;
    return this.#waitForReader();
  }

  /** Waits briefly for the buffer to drain, and records whether the reader was too slow for that. */
  async #waitForReader(): Promise<void> {
    await this.flush(BURST_MS_MAX);
    this.#isLate = this.#writing !== undefined;
  }

  /** Waits at most `msMax` until all queued lines are written. Call it before the process exits. */
  async flush(msMax = FLUSH_MS_MAX): Promise<void> {
    const done = new AbortController();
    const late = sleep(msMax, undefined, { signal: done.signal }).catch(() => undefined);
    await Promise.race([this.#writing, late]);
    done.abort();
  }

  /** Writes queued texts until the queue is empty. Lines that can't be written count as dropped. */
  async #writeQueue(): Promise<void> {
    do {
      const texts = this.#queue;
      this.#queue = [];
      let unwritten = await this.#writeAll(Buffer.concat(texts.map(({ bytes }) => bytes)));
      // The unwritten bytes are the last ones, so go through the texts from the end.
      for (const text of texts.toReversed()) {
        if (unwritten > 0) this.#countDropped({ ...text, bytes: text.bytes.subarray(-unwritten) });
        unwritten -= text.bytes.length;
        this.#bufferedBytes -= sizeOf(text);
      }
    } while (this.#queue.length > 0);

    this.#writing = undefined;
    this.#isLate = false;
  }

  /**
   * Writes `bytes`, and keeps retrying while the reader is not ready. Returns how many bytes were
   * not written, because the reader is gone or the disk is full.
   */
  async #writeAll(bytes: Buffer): Promise<number> {
    let at = 0;
    while (at < bytes.length) {
      try {
        this.#descriptor ??= this.#open();
        at += await writeSome(this.#descriptor, bytes.subarray(at));
      } catch (error) {
        if (errnoOf(error) !== "EAGAIN") break;
        // A reader that never reads again must not keep the process alive.
        await sleep(RETRY_MS, undefined, { ref: false });
      }
    }
    return bytes.length - at;
  }

  /** Adds the lines of a text to the count of dropped lines. */
  #countDropped({ source, bytes }: Text): void {
    let lines = 0;
    for (let at = 0; at < bytes.length; at++) if (bytes[at] === NEWLINE) lines++;
    this.dropped[source] += lines;
  }
}

/** The non-blocking standard output of this process. */
export const standardOutput = new Output(() => reopenNonBlocking(process.stdout.fd));
/** The non-blocking standard error of this process. */
export const standardError = new Output(() => reopenNonBlocking(process.stderr.fd));

/** Returns how many bytes a text counts toward the limit of the buffer. */
function sizeOf({ bytes }: Text): number {
  return Math.max(TEXT_BYTES_MIN, bytes.length);
}

/**
 * Makes one write call, and returns the number of bytes written. It uses the thread pool, because a
 * write to a regular file can block whatever its flags are.
 */
function writeSome(descriptor: number, bytes: Buffer): Promise<number> {
  return new Promise((resolve, reject) => {
    write(descriptor, bytes, (error, count) => (error === null ? resolve(count) : reject(error)));
  });
}

/**
 * Reopens a pipe or terminal in non-blocking mode, and returns the new descriptor. Returns
 * `descriptor` itself for a regular file, or if it can't be reopened.
 *
 * A blocked write would keep the process from exiting. Node makes a pipe or socket non-blocking,
 * but any process that shares it can undo that. A reopened descriptor has flags of its own.
 */
function reopenNonBlocking(descriptor: number): number {
  const { O_WRONLY, O_NONBLOCK, O_NOCTTY } = constants;
  try {
    if (fstatSync(descriptor).isFile()) return descriptor;
    return openSync(`/proc/self/fd/${descriptor}`, O_WRONLY | O_NONBLOCK | O_NOCTTY);
  } catch {
    // It is a socket, or belongs to another user.
    return descriptor;
  }
}
