/** Clients that load a Kvrocks. Each client sends its next request once it has the last reply. */
import { setTimeout as sleep } from "node:timers/promises";
import { RedisConnection } from "./redis-connection.ts";

/** The clients use so few keys that the database stays small. */
const KEYS = 100_000;
const VALUE = "v".repeat(100);
/** How many writes per second the `SteadyWriter` attempts. */
export const STEADY_RATE = 200;

const anyKey = (): string => `key:${Math.floor(Math.random() * KEYS)}`;

/** Sends one request, or one pipeline of requests. Returns how many were answered. */
export type Request = (connection: RedisConnection) => Promise<number>;

export const write: Request = (connection) => connection.pipeline([["SET", anyKey(), VALUE]]);
export const read: Request = (connection) => connection.pipeline([["EXISTS", anyKey()]]);

/** Returns a request that sends `depth` writes before it reads their replies, as a bulk load does. */
export function pipelinedWrites(depth: number): Request {
  return (connection) =>
    connection.pipeline(Array.from({ length: depth }, () => ["SET", anyKey(), VALUE]));
}

/** Runs `clients` clients for at least `ms`, and returns how many requests per second succeeded. */
export async function ratePerSecond(
  port: number,
  { request, clients, ms }: { request: Request; clients: number; ms: number },
): Promise<number> {
  const startMs = performance.now();
  let answered = 0;
  async function runClient(): Promise<void> {
    const connection = new RedisConnection(port);
    try {
      while (performance.now() - startMs < ms) {
        const count = await request(connection);
        answered += count;
      }
    } finally {
      connection.end();
    }
  }

  await Promise.all(Array.from({ length: clients }, runClient));
  return (1000 * answered) / (performance.now() - startMs);
}

/** Increments a counter `STEADY_RATE` times per second, and remembers when each was acknowledged. */
export class SteadyWriter {
  readonly #connection: RedisConnection;
  /** The time of each acknowledgement, by the value of the counter. */
  readonly #acknowledgedMs = new Map<number, number>();
  readonly #running: Promise<void>;
  #isStopped = false;
  #failure: unknown;

  constructor(port: number) {
    this.#connection = new RedisConnection(port);
    this.#running = this.#run().catch((error: unknown) => {
      if (!this.#isStopped) this.#failure = error;
    });
  }

  /** Stops writing, without waiting for a reply. Rejects if a write has failed before. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    this.#connection.end();
    await this.#running;
    if (this.#failure !== undefined) throw this.#failure;
  }

  /**
   * Returns for how many milliseconds writes were acknowledged that the server at `port` lacks. The
   * time runs from the last write that it has to the last acknowledged one.
   */
  async lostMs(port: number): Promise<number> {
    const connection = new RedisConnection(port);
    const reply = await connection.call(["INCRBY", "counter", "0"]).finally(() => connection.end());
    const kept = Number(reply.slice(1));
    const last = Math.max(...this.#acknowledgedMs.keys());
    if (kept >= last) return 0;

    const times = [...this.#acknowledgedMs.values()];
    return Math.max(...times) - (this.#acknowledgedMs.get(kept) ?? Math.min(...times));
  }

  async #run(): Promise<void> {
    for (let dueMs = performance.now(); !this.#isStopped;) {
      const reply = await this.#connection.call(["INCR", "counter"]);
      const nowMs = performance.now();
      this.#acknowledgedMs.set(Number(reply.slice(1)), nowMs);
      // A writer that is behind doesn't catch up with a burst.
      dueMs = Math.max(nowMs, dueMs + 1000 / STEADY_RATE);
      if (dueMs > nowMs) await sleep(dueMs - nowMs);
    }
  }
}
