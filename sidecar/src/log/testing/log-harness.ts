import { MetaMasterError } from "../../base/errors.ts";
import type { Random } from "../../base/random.ts";
import { ZstdCompression } from "../../base/system/zstd-compression.ts";
import type {
  Bucket,
  ByteSource,
  CallOptions,
  GetOptions,
  ListOptions,
  ListPage,
} from "../../bucket/bucket.ts";
import { MemoryBucket } from "../../bucket/testing/memory-bucket.ts";
import { JumpingClock } from "../../base/testing/test-clock.ts";
import { encodeEntry } from "../format/entry-codec.ts";
import {
  logKey,
  type Entry,
  type EntryHeader,
  type Operation,
  type Position,
  type PrimarySettings,
} from "../format/entry.ts";
import { makeClaim } from "../claim.ts";
import { DeletionCheck } from "../deletion-check.ts";
import { BucketLogReader } from "../log-reader.ts";
import type { Claim, Draft, LogReader, LogWriter } from "../log-types.ts";
import { putDefaults, type PutFailure } from "../slot-put.ts";

/** mulberry32. The same seed gives the same numbers. */
export class SmallRandom implements Random {
  #state: number;

  constructor(seed: number) {
    this.#state = seed >>> 0;
  }

  float(): number {
    this.#state = (this.#state + 0x6d2b79f5) >>> 0;
    let mixed = Math.imul(this.#state ^ (this.#state >>> 15), this.#state | 1);
    mixed ^= mixed + Math.imul(mixed ^ (mixed >>> 7), mixed | 61);
    return ((mixed ^ (mixed >>> 14)) >>> 0) / 0x1_0000_0000;
  }

  bytes(count: number): Uint8Array {
    return Uint8Array.from({ length: count }, () => Math.floor(this.float() * 256));
  }

  between(low: number, high: number): number {
    return low + Math.floor(this.float() * (high - low + 1));
  }
}

export const compression = new ZstdCompression();
export const CLUSTER = "c1";
const NONCE = "0123456789abcdef0123456789abcdef";
export const never = new AbortController().signal;
export const START: Position = { slot: -1, chain: "" };

export type Fate = "right" | "failed" | "lost" | "denied";
type Call = "putIfAbsent" | "put" | "get" | "head" | "list" | "delete";

/**
 * A bucket whose test decides what happens to each call. Remembers everything that was put with
 * `putIfAbsent`.
 */
export class FaultyBucket implements Bucket {
  readonly url: string;
  readonly inner: Bucket;
  /** Called for each call. `lost`: the call takes effect, but returns an error. */
  fate: (call: Call, key: string) => Fate = () => "right";
  /** Awaited before each call takes effect. */
  gate: (call: Call, key: string) => Promise<void> | undefined = () => undefined;
  readonly tried: { readonly key: string; readonly bytes: Uint8Array }[] = [];
  readonly calls: string[] = [];

  constructor(inner: Bucket) {
    this.inner = inner;
    this.url = inner.url;
  }

  putIfAbsent(key: string, body: Uint8Array, call: CallOptions): Promise<"created" | "exists"> {
    const bytes = new Uint8Array(body);
    this.tried.push({ key, bytes });
    return this.#call("putIfAbsent", key, call, () => this.inner.putIfAbsent(key, bytes, {}));
  }

  put(key: string, source: ByteSource, call: CallOptions): Promise<void> {
    return this.#call("put", key, call, () => this.inner.put(key, source, {}));
  }

  get(key: string, call: GetOptions): Promise<Uint8Array | undefined> {
    return this.#call("get", key, call, () => this.inner.get(key, { ...call, signal: undefined }));
  }

  head(key: string, call: CallOptions): Promise<number | undefined> {
    return this.#call("head", key, call, () => this.inner.head(key, {}));
  }

  list(prefix: string, call: ListOptions): Promise<ListPage> {
    return this.#call("list", prefix, call, () =>
      this.inner.list(prefix, { ...call, signal: undefined }),
    );
  }

  delete(key: string, call: CallOptions): Promise<void> {
    return this.#call("delete", key, call, () => this.inner.delete(key, {}));
  }

  close(): Promise<void> {
    return this.inner.close();
  }

  async #call<T>(
    call: Call,
    key: string,
    { signal }: CallOptions,
    effect: () => Promise<T>,
  ): Promise<T> {
    this.calls.push(`${call} ${key}`);
    signal?.throwIfAborted();
    const fate = this.fate(call, key);
    const work = async (): Promise<T> => {
      await this.gate(call, key);
      if (fate === "failed") {
        throw new MetaMasterError("BucketUnavailable", `${call} ${key} failed.`);
      }
      if (fate === "denied") {
        throw new MetaMasterError("BucketAccessDenied", `${call} ${key} is denied.`);
      }
      const result = await effect();
      if (fate === "lost") throw new MetaMasterError("BucketTimeout", `${call} ${key}: no answer.`);
      return result;
    };
    return await orAbort(work(), signal);
  }
}

/** An abort rejects at once, but the call may still take effect. */
async function orAbort<T>(promise: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  if (signal === undefined) return await promise;
  promise.catch(() => undefined);
  const { promise: aborted, reject } = Promise.withResolvers<never>();
  const onAbort = (): void => reject(signal.reason);
  signal.addEventListener("abort", onAbort, { once: true });
  try {
    return await Promise.race([promise, aborted]);
  } finally {
    signal.removeEventListener("abort", onAbort);
  }
}

export interface TestMember {
  readonly bucket: FaultyBucket;
  readonly claim: Claim;
  readonly reader: BucketLogReader;
  readonly errors: (PutFailure | undefined)[];
}

/** One member with its own connection to the shared bucket. */
export function testMember(
  store: Bucket,
  clock: JumpingClock,
  member: string,
  seed = 1,
  {
    checksDeletion = false,
    settings,
  }: { checksDeletion?: boolean; settings?: PrimarySettings } = {},
): TestMember {
  const bucket = new FaultyBucket(store);
  const errors: (PutFailure | undefined)[] = [];
  const cluster = {
    formatVersion: 1,
    name: "test",
    uid: CLUSTER,
    createdAt: "2026-01-01T00:00:00.000Z",
  };
  const nonce = Buffer.from(member.padEnd(16, "-").slice(0, 16)).toString("hex");
  const random = new SmallRandom(seed);
  const onError = (failure: PutFailure | undefined): unknown =>
    failure !== undefined && errors.push(failure);
  const claim = makeClaim(
    { cluster: CLUSTER, writer: { member, nonce }, ...(settings && { settings }) },
    {
      bucket,
      clock,
      random,
      compression,
      onError,
      ...(checksDeletion ? { deletionCheck: new DeletionCheck({ bucket, clock, cluster }) } : {}),
    },
    putDefaults,
  );
  return { bucket, claim, reader: new BucketLogReader({ cluster, bucket, compression }), errors };
}

export function draft(
  kind: Draft["kind"],
  operations: readonly Operation[] = [],
  more = false,
): Draft {
  return { kind, operations, sequences: [], more };
}

/** A `wal` draft with these bytes. */
export function wal(text: string, offset = 0): Draft {
  return draft("wal", [
    { type: "append", file: "db/000001.log", offset, bytes: Buffer.from(text) },
  ]);
}

export async function won(claim: Claim, end: Position, epoch: number): Promise<LogWriter> {
  const result = await claim(end, epoch, never);
  if (result.outcome !== "won") throw new Error("the claim was lost");
  return result.writer;
}

export function header(fields: Partial<EntryHeader> = {}): EntryHeader {
  return {
    version: 1,
    cluster: CLUSTER,
    slot: 0,
    epoch: 1,
    kind: "claim",
    previous: "",
    writer: { member: "m1", nonce: NONCE },
    wallTimeMs: 1_800_000_000_000,
    more: false,
    sequences: [],
    ...fields,
  };
}

/** Stores an entry without a writer. */
export async function poke(store: MemoryBucket, entry: Entry): Promise<Position> {
  const { bytes, chain } = await encodeEntry(entry, compression);
  store.poke(logKey(entry.header.slot), bytes);
  return { slot: entry.header.slot, chain };
}

/** All entries after `from`, verified. */
export async function readAll(
  reader: LogReader,
  from: Position = START,
): Promise<readonly Entry[]> {
  const entries: Entry[] = [];
  for (let position = from; ;) {
    const entry = await reader.next(position, never);
    if (entry === undefined) return entries;
    entries.push(entry);
    position = entry.position;
  }
}

/** Waits until all microtasks and zlib's threads are done. */
export async function settle(): Promise<void> {
  for (let turn = 0; turn < 20; turn++) await new Promise((resolve) => setImmediate(resolve));
}
