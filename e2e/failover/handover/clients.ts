/** Real client libraries with their default settings, and an application that never retries. */
import { once } from "node:events";
import { connect } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { Redis } from "ioredis";
import mysql from "mysql2/promise";

/** A client library that is connected to one address. */
export interface Library {
  /** Stores a key, and rejects unless the server has acknowledged it. */
  readonly write: (key: string) => Promise<unknown>;
  readonly end?: () => unknown;
}

const HOST = "127.0.0.1";

/** Opens a connection to Kvrocks for each write. */
export function redisPerRequest(port: number): Library {
  return {
    write: async (key) => {
      const socket = connect(port, HOST);
      socket.write(`SET ${key} 1\r\n`);
      const [reply] = await Promise.race([once(socket, "data"), once(socket, "end")]);
      socket.on("error", () => undefined).end();
      if (String(reply) !== "+OK\r\n") throw new Error("the connection has ended without a reply");
    },
  };
}

/** ioredis, which sends all commands over one connection. It reports refusals as events. */
export function ioredis(port: number, onError: (error: Error) => void): Library {
  const redis = new Redis(port, HOST).on("error", onError);
  return { write: (key) => redis.set(key, "1"), end: () => redis.disconnect() };
}

/** The `fetch` of Node.js, for the example master. It keeps a pool unless it `closes`. */
export function httpFetch(port: number, closes: boolean): Library {
  return {
    write: async (key) => {
      const headers = closes ? { connection: "close" } : {};
      const url = `http://${HOST}:${port}/kv/${key}`;
      const answer = await fetch(url, { method: "PUT", body: "1", headers });
      await answer.arrayBuffer();
      if (!answer.ok) throw new Error(`HTTP ${answer.status}`);
    },
  };
}

const INSERT = "INSERT INTO meta.t VALUES (?)";

export function mysqlPool(port: number): Library {
  const pool = mysql.createPool({ host: HOST, port, user: "root" });
  return { write: (key) => pool.query(INSERT, [key]), end: () => pool.end() };
}

/** Runs one statement on a connection of its own, and returns the rows. */
export async function sql(
  port: number,
  statement: string,
  values: string[] = [],
): Promise<unknown> {
  const connection = await mysql.createConnection({ host: HOST, port, user: "root" });
  try {
    return (await connection.query(statement, values))[0];
  } finally {
    await connection.end();
  }
}

export function mysqlPerRequest(port: number): Library {
  return { write: (key) => sql(port, INSERT, [key]) };
}

/** Writes through a library in several loops, and records every error and the longest wait. */
export class Application {
  readonly name: string;
  readonly keys: string[] = [];
  readonly errors: string[] = [];
  readonly #library: Library;
  readonly #loops: Promise<void>[];
  #longestMs = 0;
  #isStopped = false;

  /** Each of the `loops` pauses for `pauseMs` after a write. */
  constructor(
    name: string,
    open: (onError: (error: unknown) => void) => Library,
    { loops = 4, pauseMs = 20 } = {},
  ) {
    this.name = name;
    this.#library = open((error) => this.#recordError(error));
    this.#loops = Array.from({ length: loops }, (_, loop) => this.#keepWriting(loop, pauseMs));
  }

  /** Returns how long the slowest write since the last call took. */
  takeLongestMs(): number {
    const ms = this.#longestMs;
    this.#longestMs = 0;
    return ms;
  }

  async end(): Promise<void> {
    if (this.#isStopped) return;
    this.#isStopped = true;
    await Promise.all(this.#loops);
    await this.#library.end?.();
  }

  async #keepWriting(loop: number, pauseMs: number): Promise<void> {
    for (let count = 0; !this.#isStopped; count++) {
      const key = `${this.name.replaceAll(/\W/g, "")}-${loop}-${count}`;
      const startMs = performance.now();
      try {
        await this.#library.write(key);
        this.keys.push(key);
      } catch (error) {
        this.#recordError(error);
      }
      this.#longestMs = Math.max(this.#longestMs, performance.now() - startMs);
      await sleep(pauseMs);
    }
  }

  #recordError(error: unknown): void {
    this.errors.push(String(error instanceof Error ? (error.cause ?? error) : error));
  }
}
