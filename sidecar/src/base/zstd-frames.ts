import { constants, createZstdCompress, type ZstdCompress, type ZstdOptions } from "node:zlib";
import { Mutex } from "./concurrency/mutex.ts";
import { freeMemory } from "./system/free-memory.ts";

/**
 * The size of zlib's output chunks. Each chunk is a round trip to the thread pool, but the C
 * library maps and unmaps larger ones every time. An entry of 8 MB takes 14.8 ms of CPU time with
 * 256 KiB, 16.4 ms with 1 MiB and 20.7 ms with a single chunk.
 */
const CHUNK_BYTES = 256 * 1024;

/** The frame that is being written. `length` counts the bytes in `target` so far. */
interface Job {
  readonly target: Uint8Array;
  readonly reject: (error: unknown) => void;
  length: number;
}

/** Writes zstd frames into the callers' buffers, all from one long-lived stream. */
export class ZstdFrames {
  readonly #options: ZstdOptions;
  #stream: ZstdCompress | undefined;
  #job: Job | undefined;
  readonly #mutex = new Mutex();

  constructor(options: ZstdOptions) {
    this.#options = options;
  }

  /**
   * Compresses `parts` into one frame at the start of `target`, and returns the frame's length.
   * Calls run one at a time. Rejects with a RangeError if the frame doesn't fit.
   */
  compress(parts: readonly Uint8Array[], target: Uint8Array): Promise<number> {
    return this.#mutex.runExclusive(() => this.#writeFrame(parts, target));
  }

  /** Compresses one frame into `target`, and returns its length. The caller holds the mutex. */
  #writeFrame(parts: readonly Uint8Array[], target: Uint8Array): Promise<number> {
    const { promise, resolve, reject } = Promise.withResolvers<number>();
    const job: Job = { target, reject, length: 0 };
    this.#job = job;
    this.#stream ??= this.#open();
    const stream = this.#stream;

    for (const part of parts) stream.write(part);
    // The callback gets errors too; Node's types don't know that.
    stream.flush(constants.ZSTD_e_end, (error?: Error | null) => {
      if (error !== undefined && error !== null) return this.#fail(error);
      // Emits the output that is still buffered.
      while (stream.read() !== null);
      if (this.#job === job) this.#job = undefined;
      resolve(job.length);
    });
    return promise;
  }

  /** Creates a compression stream whose output and errors go to the current job. */
  #open(): ZstdCompress {
    const stream = createZstdCompress({ ...this.#options, chunkSize: CHUNK_BYTES });
    stream.on("data", (chunk: Buffer) => this.#appendOutput(chunk));
    stream.on("error", (error) => this.#fail(error));
    return stream;
  }

  /**
   * Appends compressed output to the target of the current job, or fails the job if it doesn't fit.
   * Frees the chunk's buffer once the stream has filled it.
   */
  #appendOutput(chunk: Buffer): void {
    const job = this.#job;
    if (job === undefined) return;
    if (job.length + chunk.length > job.target.length) {
      this.#fail(new RangeError(`the frame has more than ${job.target.length} bytes`));
      return;
    }
    job.target.set(chunk, job.length);
    job.length += chunk.length;
    // The stream no longer uses a full chunk.
    if (chunk.byteOffset + chunk.length === chunk.buffer.byteLength) freeMemory(chunk);
  }

  /** Rejects the current job, and destroys the stream because it may hold a part of that frame. */
  #fail(error: unknown): void {
    const job = this.#job;
    const stream = this.#stream;
    this.#job = undefined;
    this.#stream = undefined;
    stream?.destroy();
    job?.reject(error);
  }
}
