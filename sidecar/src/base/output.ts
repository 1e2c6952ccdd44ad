import { constants, fstatSync, openSync, write } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { errnoOf } from "./system/node-file-errors.ts";

/**
 * How much output is kept for a reader that pauses. The master may fill only half of it, so that
 * our own lines still fit.
 */
const BUFFERED_BYTES_MAX = { sidecar: 2 << 20, master: 1 << 20 } as const;
/** A text counts as at least so many bytes, because it takes memory beside them. */
const TEXT_BYTES_MIN = 128;
const RETRY_MS = 10;
const BURST_MS_MAX = 200;
const FLUSH_MS_MAX = 1000;
const NEWLINE = 10;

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
  /** Lines so far. */
  readonly dropped: Record<OutputSource, number> = { sidecar: 0, master: 0 };
  readonly #open: () => number;
  #descriptor: number | undefined;
  #queue: Text[] = [];
  #bufferedBytes = 0;
  #isLate = false;
  #writing: Promise<void> | undefined;

  /** `open` returns the file descriptor. It is called before the first write. */
  constructor(open: () => number) {
    this.#open = open;
  }

  /** `text`: whole lines. */
  write(text: string | Buffer, source: OutputSource = "sidecar"): void {
    const each = { source, bytes: typeof text === "string" ? Buffer.from(text) : text };
    if (this.#bufferedBytes + sizeOf(each) > BUFFERED_BYTES_MAX[source]) return this.#drop(each);
    this.#bufferedBytes += sizeOf(each);
    this.#queue.push(each);
    this.#writing ??= this.#writeQueue();
  }

  /**
   * For a writer that can pause, so that a burst loses no line while the reader keeps up.
   * Undefined: there is room, or the reader has been too slow and has not caught up since.
   */
  untilRoom(): Promise<void> | undefined {
    if (this.#isLate || this.#bufferedBytes < BUFFERED_BYTES_MAX.master / 2) return undefined;
    return this.flush(BURST_MS_MAX).then(() => void (this.#isLate = this.#writing !== undefined));
  }

  /** Call it before the process exits. */
  async flush(msMax = FLUSH_MS_MAX): Promise<void> {
    const done = new AbortController();
    const late = sleep(msMax, undefined, { signal: done.signal }).catch(() => undefined);
    await Promise.race([this.#writing, late]);
    done.abort();
  }

  async #writeQueue(): Promise<void> {
    do {
      const texts = this.#queue;
      this.#queue = [];
      let unwritten = await this.#writeAll(Buffer.concat(texts.map(({ bytes }) => bytes)));
      for (const text of texts.toReversed()) {
        if (unwritten > 0) this.#drop({ ...text, bytes: text.bytes.subarray(-unwritten) });
        unwritten -= text.bytes.length;
        this.#bufferedBytes -= sizeOf(text);
      }
    } while (this.#queue.length > 0);
    this.#writing = undefined;
    this.#isLate = false;
  }

  /** Returns how many bytes were not written, because the reader is gone or the disk is full. */
  async #writeAll(bytes: Buffer): Promise<number> {
    let at = 0;
    while (at < bytes.length) {
      try {
        at += await writeSome((this.#descriptor ??= this.#open()), bytes.subarray(at));
      } catch (error) {
        if (errnoOf(error) !== "EAGAIN") break;
        // A reader that never reads again must not keep the process alive.
        await sleep(RETRY_MS, undefined, { ref: false });
      }
    }
    return bytes.length - at;
  }

  #drop({ source, bytes }: Text): void {
    let lines = 0;
    for (let at = 0; at < bytes.length; at++) if (bytes[at] === NEWLINE) lines++;
    this.dropped[source] += lines;
  }
}

export const standardOutput = new Output(() => withoutBlocking(process.stdout.fd));
export const standardError = new Output(() => withoutBlocking(process.stderr.fd));

function sizeOf({ bytes }: Text): number {
  return Math.max(TEXT_BYTES_MIN, bytes.length);
}

/** In the thread pool, because a file can block whatever its flags are. */
function writeSome(descriptor: number, bytes: Buffer): Promise<number> {
  return new Promise((resolve, reject) => {
    write(descriptor, bytes, (error, count) => (error === null ? resolve(count) : reject(error)));
  });
}

/**
 * A blocked write would keep the process from exiting. Node makes a pipe or socket non-blocking,
 * but any process that shares it can undo that. Opened again, a pipe or terminal has flags of its
 * own.
 */
function withoutBlocking(descriptor: number): number {
  const { O_WRONLY, O_NONBLOCK, O_NOCTTY } = constants;
  try {
    if (fstatSync(descriptor).isFile()) return descriptor;
    return openSync(`/proc/self/fd/${descriptor}`, O_WRONLY | O_NONBLOCK | O_NOCTTY);
  } catch {
    // It is a socket, or belongs to another user.
    return descriptor;
  }
}
