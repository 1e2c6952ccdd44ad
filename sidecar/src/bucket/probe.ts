import type { Clock } from "../base/clock.ts";
import { MetaMasterError, hasCode, isKind, messageOf } from "../base/errors.ts";
import type { Random } from "../base/random.ts";
import type { Bucket } from "./bucket.ts";
import { bytesSource } from "./byte-source.ts";
import { raceRounds, type RaceConfig } from "./probe-race.ts";
import { retrying, type RetryDeps } from "./retrying-bucket.ts";

export interface ProbeConfig extends RaceConfig {
  /** The deadline of every step, milliseconds. */
  readonly stepMs: number;
}

/**
 * An unsafe store does not fail every race. If one race in three has two winners, eight rounds miss
 * it in one probe of 25. With twelve racers, an unsafe store should fail more often than that.
 */
const probeDefaults: ProbeConfig = {
  rounds: 8,
  racers: 12,
  bodyBytes: [64, 64 << 10],
  stepMs: 30_000,
};

interface ProbeStep {
  readonly name: string;
  readonly ok: boolean;
  /** What the probe observed. */
  readonly saw: string;
  readonly durationMs: number;
}

interface Check {
  readonly step: ProbeStep;
  /** Why the step could not be made. */
  readonly error: unknown;
}

export interface ProbeReport {
  readonly url: string;
  readonly safe: boolean;
  readonly steps: readonly ProbeStep[];
  /** Keys that the probe could not delete. They are harmless. */
  readonly leftovers: readonly string[];
}

/** The error of `probeBucket` for a store that breaks a guarantee that MetaMaster needs. */
export class BucketUnsafe extends MetaMasterError {
  readonly report: ProbeReport;

  constructor(report: ProbeReport) {
    const failed = report.steps.filter(({ ok }) => !ok);
    const what = failed.map(({ name, saw }) => `${name}: ${saw}`).join("; ");
    super("BucketUnsafe", `The bucket ${report.url} is not safe to use. ${what}.`, {
      details: { failed: failed.map(({ name }) => name).join(",") },
    });
    this.report = report;
  }
}

export interface ProbeDeps {
  readonly clock: Clock;
  readonly random: Random;
  readonly onRetry: RetryDeps["onRetry"];
}

class StepFailed extends Error {}

function expectThat(condition: boolean, saw: string): void {
  if (!condition) throw new StepFailed(saw);
}

/**
 * Checks the guarantees that MetaMaster needs from a store. `bucket` must make one attempt per
 * call, so it can't be `retrying`. Throws `BucketUnsafe` with the report if a check fails, and the
 * store's own error if it is not available.
 */
export async function probeBucket(
  bucket: Bucket,
  deps: ProbeDeps,
  signal: AbortSignal,
  config: ProbeConfig = probeDefaults,
): Promise<ProbeReport> {
  const probe = new Probe(bucket, deps, signal, config);
  const report = await probe.run();
  if (!report.safe) throw new BucketUnsafe(report);
  return report;
}

/** Like `Promise.all`, but rejects only after all have settled, so that the cleanup can start. */
async function allSettled<T>(work: readonly Promise<T>[]): Promise<T[]> {
  await Promise.allSettled(work);
  return await Promise.all(work);
}

class Probe {
  readonly #bucket: Bucket;
  readonly #retrying: Bucket;
  readonly #deps: ProbeDeps;
  readonly #signal: AbortSignal;
  readonly #config: ProbeConfig;
  readonly #folder: string;
  readonly #keys = new Set<string>();

  constructor(bucket: Bucket, deps: ProbeDeps, signal: AbortSignal, config: ProbeConfig) {
    this.#bucket = bucket;
    this.#retrying = retrying(bucket, deps);
    this.#deps = deps;
    this.#signal = signal;
    this.#config = config;
    this.#folder = `probe/${Buffer.from(deps.random.bytes(12)).toString("hex")}`;
  }

  async run(): Promise<ProbeReport> {
    const checks: Check[] = [];
    let leftovers: string[] = [];
    try {
      // The steps share no key, so they run in parallel to save time with a distant store. The races
      // run alone, so that their requests collide with each other.
      const others = await Promise.all(
        this.#steps().map(([name, step]) => this.#timed(name, step)),
      );
      const isAvailable = others.every(({ error }) => error === undefined);
      const races = isAvailable ? [await this.#timed(...this.#races())] : [];
      checks.push(...others.slice(0, -1), ...races, ...others.slice(-1));
    } finally {
      leftovers = await this.#cleanUp();
    }
    this.#signal.throwIfAborted();
    const steps = checks.map(({ step }) => step);
    const failed = checks.find(({ error }) => error !== undefined);
    // What was found stays true, even if the store can't be reached for another step.
    const isUnsafe = checks.some(({ step, error }) => !step.ok && error === undefined);
    if (failed !== undefined && !isUnsafe) throw failed.error;
    return { url: this.#bucket.url, safe: !isUnsafe, steps, leftovers };
  }

  #races(): [string, () => Promise<string>] {
    return ["exactly one of several concurrent creates succeeds", () => this.#race()];
  }

  #steps(): [string, () => Promise<string>][] {
    return [
      ["a missing object is reported as missing", () => this.#absent()],
      ["a create of an existing key is rejected", () => this.#createTwice()],
      ["a read returns the latest write", () => this.#readAfterWrite()],
      ["a range request returns the range", () => this.#range()],
      ["a listing is complete and sorted", () => this.#listAfterWrite()],
      ["a deleted object is gone", () => this.#deleteAtOnce()],
    ];
  }

  async #timed(name: string, step: () => Promise<string>): Promise<Check> {
    const { clock } = this.#deps;
    const startMs = clock.monotonicMs();
    const done = (ok: boolean, saw: string, error?: unknown): Check => ({
      step: { name, ok, saw, durationMs: clock.monotonicMs() - startMs },
      error,
    });
    try {
      return done(true, await step());
    } catch (error) {
      if (error instanceof StepFailed) return done(false, error.message);
      // An object that is longer than what we wrote is a failed step, not an unavailable store.
      if (hasCode(error, "ObjectTooLarge")) return done(false, messageOf(error));
      return done(false, `could not be checked: ${messageOf(error)}`, error);
    }
  }

  get #call(): { signal: AbortSignal; deadlineMs: number } {
    return { signal: this.#signal, deadlineMs: this.#config.stepMs };
  }

  #key(name: string): string {
    const key = `${this.#folder}/${name}`;
    this.#keys.add(key);
    return key;
  }

  async #read(
    key: string,
    range?: { offset: number; length: number },
  ): Promise<Buffer | undefined> {
    const got = await this.#retrying.get(key, { ...this.#call, maxBytes: 1 << 20, range });
    return got === undefined ? undefined : Buffer.from(got);
  }

  async #absent(): Promise<string> {
    const key = this.#key("absent");
    expectThat((await this.#read(key)) === undefined, "a new random key already had an object");
    expectThat(
      (await this.#retrying.head(key, this.#call)) === undefined,
      "the store returned a size for a new random key",
    );
    return "no object under a new key";
  }

  async #createTwice(): Promise<string> {
    const key = this.#key("twice");
    const first = this.#deps.random.bytes(100);
    const second = this.#deps.random.bytes(100);
    // `exists` may mean our own earlier attempt, so only the content counts.
    await this.#retrying.putIfAbsent(key, first, this.#call);
    expectThat(
      (await this.#read(key))?.equals(first) === true,
      "the object did not have the content of the first create",
    );
    const again = await this.#retrying.putIfAbsent(key, second, this.#call);
    const kept = (await this.#read(key))?.equals(first) === true;
    expectThat(kept, "a second create replaced the object: the store ignores If-None-Match");
    expectThat(again === "exists", "a second create succeeded: the store ignores If-None-Match");
    return "the second create was rejected, and the object did not change";
  }

  async #readAfterWrite(): Promise<string> {
    const key = this.#key("written");
    for (let i = 0; i < 5; i++) {
      const bytes = this.#deps.random.bytes(1000 + i);
      await this.#retrying.put(key, bytesSource(bytes), this.#call);
      expectThat(
        (await this.#read(key))?.equals(bytes) === true,
        `a read did not return write ${i + 1} of 5`,
      );
      const size = await this.#retrying.head(key, this.#call);
      expectThat(
        size === bytes.length,
        `the size was ${size} after a write of ${bytes.length} bytes`,
      );
    }
    return "reads returned all 5 writes";
  }

  async #range(): Promise<string> {
    const key = this.#key("range");
    const bytes = Buffer.from(this.#deps.random.bytes(5_000));
    await this.#retrying.put(key, bytesSource(bytes), this.#call);
    const got = await this.#read(key, { offset: 1_234, length: 2_000 });
    expectThat(
      got?.equals(bytes.subarray(1_234, 3_234)) === true,
      "a range request returned other bytes",
    );
    return "2000 bytes from the middle of 5000";
  }

  async #listAfterWrite(): Promise<string> {
    const names = ["l/0", "l/1-/0", "l/1/0", "l/2", "l/3"].map((name) => this.#key(name));
    for (const key of names.toReversed()) {
      await this.#retrying.put(key, bytesSource(Buffer.from(key)), this.#call);
      const page = await this.#retrying.list(key, this.#call);
      expectThat(
        page.objects.length === 1 && page.objects[0]?.key === key,
        "a new object was not listed",
      );
    }
    const seen: string[] = [];
    for (
      let startAfter: string | undefined;
      seen.length <= names.length;
      startAfter = seen.at(-1)
    ) {
      const page = await this.#retrying.list(`${this.#folder}/l/`, {
        ...this.#call,
        startAfter,
        limit: 2,
      });
      seen.push(...page.objects.map(({ key }) => key));
      if (!page.more) break;
    }
    // Some stores sort a folder by its name alone. That does no harm if no page skips a key.
    expectThat(
      [seen[0], ...seen.slice(1, 3).toSorted(), ...seen.slice(3)].join() === names.join(),
      `a listing of 5 objects returned ${seen.length}, or not in order`,
    );
    return "5 objects in pages of 2";
  }

  async #race(): Promise<string> {
    const { rounds, racers } = this.#config;
    const broken = await raceRounds(this.#bucket, this.#retrying, this.#config, {
      random: this.#deps.random,
      call: this.#call,
      keyOf: (round) => this.#key(`race/${round}`),
    });
    expectThat(broken === undefined, broken ?? "");
    return `${rounds} races of ${racers}`;
  }

  async #deleteAtOnce(): Promise<string> {
    const key = this.#key("deleted");
    await this.#retrying.put(key, bytesSource(Buffer.from("x")), this.#call);
    await this.#retrying.delete(key, this.#call);
    expectThat((await this.#read(key)) === undefined, "a read returned a deleted object");
    const page = await this.#retrying.list(key, this.#call);
    expectThat(page.objects.length === 0, "a listing contained a deleted object");
    return "missing in reads and listings";
  }

  async #cleanUp(): Promise<string[]> {
    const left: string[] = [];
    const remove = async (key: string): Promise<void> => {
      await this.#retrying
        .delete(key, { signal: this.#signal, deadlineMs: 5_000 })
        .catch((error: unknown) => {
          // Leftovers are harmless, because their names are random.
          if (!this.#signal.aborted && !isKind(error, "transient") && !isKind(error, "invalid"))
            throw error;
          left.push(key);
        });
    };
    await allSettled([...this.#keys].map(remove));
    return left.toSorted();
  }
}
