import { createHash } from "node:crypto";
import { Agent, request } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";

/** The number of concurrent write loops. */
const LANES = 16;
const REQUEST_MS_MAX = 5000;

/** Returns the key of row `n`, such as `row-0000000042`. */
export function rowKey(n: number): string {
  return `row-${String(n).padStart(10, "0")}`;
}

/** Returns the value that row `n` must have: its number and a hash of its key. */
export function rowValue(n: number): string {
  return `${n} ${createHash("sha256").update(rowKey(n)).digest("hex")}`;
}

/**
 * A client that writes numbered rows as fast as the master acknowledges them. It retries a row that
 * was not acknowledged, at the next member. A row's value depends on its number alone, so writing
 * it twice is harmless.
 */
export class Writer {
  readonly acknowledged = new Set<number>();
  readonly #masters: () => readonly string[];
  readonly #intervalMs: number | undefined;
  readonly #agent = new Agent({ keepAlive: true, maxSockets: LANES * 2 });
  readonly #lanes: Promise<void>[] = [];
  #next = 0;
  #current = 0;
  #stopping = false;
  #lastMs = performance.now();
  /** Longest time between two acknowledgements since `takeGapMs`. */
  #gapMs = 0;

  /**
   * `masters` returns the base URLs to try. With `intervalMs`, the client writes one row at a time,
   * and waits that long after each.
   */
  constructor(masters: () => readonly string[], intervalMs?: number) {
    this.#masters = masters;
    this.#intervalMs = intervalMs;
  }

  /** Starts writing in the background. */
  start(): void {
    const lanes = this.#intervalMs === undefined ? LANES : 1;
    for (let lane = 0; lane < lanes; lane += 1) this.#lanes.push(this.#runLane());
  }

  /** Stops writing, waits for the running requests, and closes the connections. */
  async stop(): Promise<void> {
    this.#stopping = true;
    await Promise.all(this.#lanes);
    this.#agent.destroy();
  }

  /** Returns the longest time between two acknowledgements since the last call, and resets it. */
  takeGapMs(): number {
    const gap = this.#gapMs;
    this.#gapMs = 0;
    return gap;
  }

  /** Writes one row after the other until `stop`, and records each acknowledgement. */
  async #runLane(): Promise<void> {
    while (!this.#stopping) {
      this.#next += 1;
      const n = this.#next;
      while (!(await this.#put(n))) {
        if (this.#stopping) return;
        await sleep(20);
      }

      this.acknowledged.add(n);
      const now = performance.now();
      this.#gapMs = Math.max(this.#gapMs, now - this.#lastMs);
      this.#lastMs = now;
      if (this.#intervalMs !== undefined) await sleep(this.#intervalMs);
    }
  }

  /**
   * Tries once to write row `n`, and returns whether it was acknowledged. After a failure, the
   * client moves on to the next master.
   */
  #put(n: number): Promise<boolean> {
    const masters = this.#masters();
    const lane = this.#current;
    const base = masters[lane % masters.length] ?? "";
    return new Promise((resolve) => {
      const failed = (): void => {
        if (this.#current === lane) this.#current += 1;
        resolve(false);
      };
      const call = request(
        `${base}/kv/${rowKey(n)}`,
        { method: "PUT", agent: this.#agent, timeout: REQUEST_MS_MAX },
        (answer) => {
          answer.resume();
          answer.once("end", () => (answer.statusCode === 200 ? resolve(true) : failed()));
          answer.once("error", failed);
        },
      );
      call.once("timeout", () => call.destroy());
      call.once("error", failed);
      call.end(rowValue(n));
    });
  }
}

/** Deletes these rows through the master at the URL `master`. Throws at the first failure. */
export async function deleteRows(master: string, rows: readonly number[]): Promise<void> {
  for (const n of rows) {
    const answer = await fetch(`${master}/kv/${rowKey(n)}`, { method: "DELETE" });
    const text = await answer.text();
    if (!answer.ok) throw new Error(`${rowKey(n)} was not deleted: ${text}`);
  }
}

/**
 * How many rows a master has, which acknowledged ones it lacks, and which keys have wrong values.
 */
export interface Comparison {
  readonly rows: number;
  readonly missing: readonly number[];
  readonly wrong: readonly string[];
}

/** Reads all rows of a master and compares them with the acknowledged ones. */
export async function compare(
  master: string,
  acknowledged: ReadonlySet<number>,
): Promise<Comparison> {
  const rows = new Map<string, string>();
  for (let after = ""; ;) {
    const answer = await fetch(`${master}/list?limit=10000&after=${encodeURIComponent(after)}`, {
      signal: AbortSignal.timeout(20_000),
    });
    const page = ((await answer.json()) as { rows: [string, string][] }).rows;
    for (const [key, value] of page) rows.set(key, value);
    const last = page.at(-1);
    if (last === undefined) break;
    after = last[0];
  }

  const missing = [...acknowledged].filter((n) => !rows.has(rowKey(n)));
  const wrong = [...rows]
    .filter(([key, value]) => rowValue(Number(key.slice("row-".length))) !== value)
    .map(([key]) => key);
  return { rows: rows.size, missing, wrong };
}
