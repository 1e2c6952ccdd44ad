import { setTimeout as sleep } from "node:timers/promises";
import { RedisConnection } from "../kvrocks/redis-connection.ts";
import { VALUE_BYTES, type RowHistory } from "./row-history.ts";

const BATCHES_PER_SECOND = 10;
const RETRY_MS = 20;
/** The client makes up for the batches of so much of a pause. */
const CATCH_UP_MS = 1000;

/** A client that overwrites random rows at a steady rate. After an error it tries the next port. */
export class Overwriter {
  /** By port, the last batch that was acknowledged there. */
  readonly lastBatchAt = new Map<number, number>();
  writtenBytes = 0;
  readonly #history: RowHistory;
  readonly #ports: readonly number[];
  #running = Promise.resolve();
  #isStopping = false;
  #acknowledgedMs = 0;
  #pauseMs = 0;

  constructor(history: RowHistory, ports: readonly number[]) {
    this.#history = history;
    this.#ports = ports;
  }

  start(bytesPerSecond: number): void {
    this.#isStopping = false;
    this.#acknowledgedMs = performance.now();
    this.#running = this.#run(Math.ceil(bytesPerSecond / VALUE_BYTES / BATCHES_PER_SECOND));
  }

  /** Waits until the current batch is acknowledged. */
  stop(): Promise<void> {
    this.#isStopping = true;
    return this.#running;
  }

  /** Returns the longest time between two acknowledgements since the last call. */
  takePauseMs(): number {
    const pauseMs = this.#pauseMs;
    this.#pauseMs = 0;
    return pauseMs;
  }

  async #run(rowsPerBatch: number): Promise<void> {
    let errors = 0;
    const port = (): number => this.#ports[errors % this.#ports.length] ?? 0;
    let connection = new RedisConnection(port());
    for (let dueMs = performance.now(); !this.#isStopping; dueMs += 1000 / BATCHES_PER_SECOND) {
      dueMs = Math.max(dueMs, performance.now() - CATCH_UP_MS);
      await sleep(Math.max(0, dueMs - performance.now()));
      const command = this.#history.begin(rowsPerBatch);
      while ((await connection.call(command).catch(() => undefined)) !== "+OK") {
        connection.end();
        errors++;
        await sleep(RETRY_MS);
        connection = new RedisConnection(port());
      }
      this.#history.acknowledge();
      this.writtenBytes += rowsPerBatch * VALUE_BYTES;
      this.lastBatchAt.set(port(), this.#history.acknowledged);
      const nowMs = performance.now();
      this.#pauseMs = Math.max(this.#pauseMs, nowMs - this.#acknowledgedMs);
      this.#acknowledgedMs = nowMs;
    }
    connection.end();
  }
}
