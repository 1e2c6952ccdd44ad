import { isKind } from "../base/errors.ts";
import type { Random } from "../base/random.ts";
import type { Bucket, CallOptions } from "./bucket.ts";

export interface RaceConfig {
  readonly rounds: number;
  readonly racers: number;
  /** The rounds use these sizes in turn: some races need large bodies, others small ones. */
  readonly bodyBytes: readonly number[];
}

export interface RaceDeps {
  readonly random: Random;
  readonly call: CallOptions;
  readonly keyOf: (round: number) => string;
}

/** `unknown`: the response was lost, so the racer may have won. */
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
 * Returns undefined, or the first evidence that creates are not atomic. Throws the store's error if
 * a race got no response at all.
 */
export async function raceRounds(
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
  // Finds a loser's write that took effect late.
  for (const { round, key, held } of races) {
    const now = await readBody(retrying, key, deps.call);
    if (now?.equals(held) !== true)
      return `race ${round + 1}: the object changed after the race was over`;
  }
  return undefined;
}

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
  if (winners.length > 1)
    return `${name}: ${winners.length} of ${config.racers} concurrent creates of one key succeeded`;
  if (count("unknown") === config.racers) throw racers[0]?.error;
  const held = await readBody(retrying, key, call);
  if (held === undefined)
    return `${name}: the object was missing after ${count("created")} successful and ${count("exists")} rejected creates`;
  const candidates =
    winners.length === 1 ? winners : racers.filter(({ outcome }) => outcome === "unknown");
  if (!candidates.some(({ body }) => body.equals(held))) {
    const loser = racers.some(({ body, outcome }) => outcome === "exists" && body.equals(held));
    return `${name}: the object contained ${loser ? "the bytes of a rejected create" : "bytes that no successful create wrote"}`;
  }
  return { round, key, held };
}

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

async function readBody(
  retrying: Bucket,
  key: string,
  call: CallOptions,
): Promise<Buffer | undefined> {
  const got = await retrying.get(key, { ...call, maxBytes: 1 << 20 });
  return got === undefined ? undefined : Buffer.from(got);
}
