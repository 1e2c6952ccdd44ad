/**
 * The part of the bucket probe that tests whether `putIfAbsent` is atomic. In a race, several
 * requests (the racers) create the same key at once, each with different bytes. Exactly one must
 * win, and the object must keep the winner's bytes.
 */
import { isKind } from "../base/errors.ts";
import type { Random } from "../base/random.ts";
import type { Bucket, CallOptions } from "./bucket.ts";

/** How many races to run (`rounds`), and how many concurrent requests each has (`racers`). */
export interface RaceConfig {
  readonly rounds: number;
  readonly racers: number;
  /**
   * The object sizes that the races use in turn. Some faults show only with large or small bodies.
   */
  readonly bodyBytes: readonly number[];
}

/** Gives the races their random bodies, their call options and an unused key each. */
export interface RaceDeps {
  readonly random: Random;
  readonly call: CallOptions;
  readonly keyOf: (round: number) => string;
}

/** The result of one racer. With `unknown` the response was lost, so the racer may have won. */
type Outcome = "created" | "exists" | "unknown";

interface Racer {
  readonly body: Buffer;
  readonly outcome: Outcome;
  readonly error: unknown;
}

interface Race {
  readonly round: number;
  readonly key: string;
  /** The content of the object right after the race. */
  readonly held: Buffer;
}

/**
 * Tests that `putIfAbsent` is atomic, by creating each of several keys with many concurrent
 * requests. Returns a description of the first violation, or undefined if there is none. Throws the
 * store's error if a race got no response at all. The caller deletes the objects.
 *
 * `bucket` sends the creates and must not retry. `retrying` is used to read the objects back.
 */
export async function runRaces(
  bucket: Bucket,
  retrying: Bucket,
  config: RaceConfig,
  deps: RaceDeps,
): Promise<string | undefined> {
  const races: Race[] = [];
  for (let round = 0; round < config.rounds; round++) {
    const raced = await race(round, bucket, retrying, config, deps);
    if (typeof raced === "string") return raced;
    races.push(raced);
  }

  // Read all objects again, to find a loser's write that took effect late.
  for (const { round, key, held } of races) {
    const now = await readBody(retrying, key, deps.call);
    if (now?.equals(held) !== true) {
      return `race ${round + 1}: the object changed after the race was over`;
    }
  }
  return undefined;
}

/**
 * Creates one key with many concurrent requests, and reads the object back. Returns its key and
 * content if the store behaved correctly, and otherwise a description of the violation. Throws the
 * store's error if no request got a response.
 */
async function race(
  round: number,
  bucket: Bucket,
  retrying: Bucket,
  config: RaceConfig,
  { random, call, keyOf }: RaceDeps,
): Promise<Race | string> {
  const key = keyOf(round);
  const size = config.bodyBytes[round % config.bodyBytes.length] ?? 64;
  const bodies = Array.from({ length: config.racers }, () => Buffer.from(random.bytes(size)));
  const racers = await Promise.all(bodies.map((body) => runRacer(bucket, key, body, call)));

  const count = (outcome: Outcome): number =>
    racers.filter((racer) => racer.outcome === outcome).length;
  const winners = racers.filter(({ outcome }) => outcome === "created");
  const name = `race ${round + 1} of ${config.rounds}`;
  if (winners.length > 1) {
    return `${name}: ${winners.length} of ${config.racers} concurrent creates of one key succeeded`;
  }
  if (count("unknown") === config.racers) throw racers[0]?.error;

  const held = await readBody(retrying, key, call);
  if (held === undefined) {
    return `${name}: the object was missing after ${count("created")} successful and ${count("exists")} rejected creates`;
  }
  const candidates =
    winners.length === 1 ? winners : racers.filter(({ outcome }) => outcome === "unknown");
  if (!candidates.some(({ body }) => body.equals(held))) {
    const loser = racers.some(({ body, outcome }) => outcome === "exists" && body.equals(held));
    const content = loser
      ? "the bytes of a rejected create"
      : "bytes that no successful create wrote";
    return `${name}: the object contained ${content}`;
  }
  return { round, key, held };
}

/** Calls `putIfAbsent` once and returns its outcome, which is `unknown` after a transient error. */
async function runRacer(
  bucket: Bucket,
  key: string,
  body: Buffer,
  call: CallOptions,
): Promise<Racer> {
  try {
    return { body, outcome: await bucket.putIfAbsent(key, body, call), error: undefined };
  } catch (error) {
    if (!isKind(error, "transient")) throw error;
    return { body, outcome: "unknown", error };
  }
}

/** Reads an object of at most 1 MiB. Returns undefined if it doesn't exist. */
async function readBody(
  retrying: Bucket,
  key: string,
  call: CallOptions,
): Promise<Buffer | undefined> {
  const got = await retrying.get(key, { ...call, maxBytes: 1 << 20 });
  return got === undefined ? undefined : Buffer.from(got);
}
