import { setTimeout as sleep } from "node:timers/promises";
import { RedisConnection } from "./redis-connection.ts";

const PACE_MS = 50;
const RECONNECT_MS = 100;
/** A longer time between two acknowledgements counts as downtime. */
const GAP_MS_MAX = 500;

/**
 * Writes 20 keys per second to each port that takes them, like a client behind a perfect load
 * balancer. It waits for each reply for as long as that takes.
 */
export class PatientWriter {
  readonly #name = String(Math.random());
  readonly #connections = new Set<RedisConnection>();
  readonly #keys: string[] = [];
  readonly #timesMs = [performance.now()];
  #sent = 0;
  #isStopped = false;

  constructor(ports: readonly number[]) {
    for (const port of ports) void this.#keepWriting(port);
  }

  /** Returns how many writes were acknowledged so far. */
  get count(): number {
    return this.#keys.length;
  }

  /** Stops writing, and returns the sum of all pauses of more than half a second. */
  stop(): number {
    this.#isStopped = true;
    for (const connection of this.#connections) connection.end();
    const timesMs = [...this.#timesMs, performance.now()];
    return timesMs
      .map((ms, index) => ms - (timesMs[index - 1] ?? ms))
      .filter((gapMs) => gapMs > GAP_MS_MAX)
      .reduce((sum, gapMs) => sum + gapMs, 0);
  }

  /** Throws if the server at `port` lacks an acknowledged write. */
  async checkKeys(port: number): Promise<void> {
    const connection = new RedisConnection(port);
    const values = await connection.values(this.#keys).finally(() => connection.end());
    const lost = this.#keys.filter((_, index) => values[index] === undefined);
    if (lost.length > 0) throw new Error(`${lost.length} acknowledged writes are lost.`);
  }

  async #keepWriting(port: number): Promise<void> {
    while (!this.#isStopped) {
      const connection = new RedisConnection(port);
      this.#connections.add(connection);
      // A standby refuses connections, and a lost machine ends them. Both show as downtime.
      await this.#writeUntilFailure(connection).catch(() => undefined);
      connection.end();
      this.#connections.delete(connection);
      await sleep(RECONNECT_MS);
    }
  }

  async #writeUntilFailure(connection: RedisConnection): Promise<void> {
    while (!this.#isStopped) {
      const key = `${this.#name}:${this.#sent++}`;
      await connection.call(["SET", key, "1"]);
      this.#keys.push(key);
      this.#timesMs.push(performance.now());
      await sleep(PACE_MS);
    }
  }
}
