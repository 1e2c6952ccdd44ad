import { mkdirSync, readFileSync, renameSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { until } from "../../e2e/tools/wait.ts";
import { benchProgram } from "./bench-program.ts";

/** Sends jobs to the master in `bench/load`. A client in Node.js would be too slow for them. */
export class LoadGenerator {
  readonly #program: string;
  readonly #jobs: string;
  #next = 0;

  private constructor(program: string, jobs: string) {
    this.#program = program;
    this.#jobs = jobs;
  }

  /** Keeps its files in `directory`. */
  static async create(directory: string): Promise<LoadGenerator> {
    const jobs = join(directory, "jobs");
    mkdirSync(jobs, { recursive: true });
    return new LoadGenerator(await benchProgram("load", "barrier-load"), jobs);
  }

  /** Starts the master. The file `started` shows when. */
  command(database: string, ...flags: readonly string[]): string[] {
    const start = 'touch "$0" && exec "$@"';
    const options = [`--db=${database}`, `--jobs=${this.#jobs}`, ...flags];
    return ["sh", "-c", start, join(this.#jobs, "started"), this.#program, ...options];
  }

  /** Writes rows with several threads. Returns the milliseconds until each row was durable. */
  async write(threads: number, rows: number): Promise<number[]> {
    const name = join(this.#jobs, String(this.#next++));
    writeFileSync(`${name}.part`, `${threads} ${rows}\n`);
    renameSync(`${name}.part`, `${name}.job`);
    const times = await until(
      "the rows are written",
      () => {
        try {
          return readFileSync(`${name}.times`, "utf8");
        } catch {
          return undefined;
        }
      },
      { timeoutMs: 120_000 },
    );
    return times
      .trim()
      .split("\n")
      .map((line) => Number(line) / 1000);
  }

  /** When the master started, in milliseconds since 1970. */
  get startedAtMs(): number {
    return statSync(join(this.#jobs, "started")).mtimeMs;
  }

  /** Milliseconds from the start of the master until the first job was done. */
  get firstMs(): number {
    return statSync(join(this.#jobs, "0.times")).mtimeMs - this.startedAtMs;
  }
}
