import { hasCode, isKind } from "../../base/errors.ts";
import { contentFault } from "./object-fault.ts";
import { eachParallel } from "../../base/concurrency/each-parallel.ts";
import type { ListedObject } from "../../bucket/bucket.ts";
import type { Random } from "../../base/random.ts";
import type { SnapshotReader } from "../../log/log-types.ts";
import type { ReplicaDeps } from "../disk/replica-deps.ts";
import { type Digest, MIB, LOG_PREFIX } from "../../log/format/entry.ts";

/** An object that a restore reads. */
export interface NeededObject {
  readonly size: number | undefined;
  /** Undefined for entries and snapshots, which have their own. */
  readonly sha256?: Digest;
}

/**
 * Reading is not free. So one check reads about this much of the log, and as much of the other
 * objects. More only if all objects would otherwise take longer than `PASS_MS_MAX`.
 */
const CHECK_BYTES = 8 * MIB;
const PASS_MS_MAX = 30 * 24 * 3_600_000;
/** What a request counts as at least: for an object that was not read yet, and for another one. */
const FIRST_READ_BYTES = 8 * 1024;
const NEXT_READ_BYTES = 512 * 1024;
const PARALLEL_READS = 4;

interface Known {
  /** As listed when it was read. */
  readonly modifiedMs: number;
  /** The number of the check that has read it. */
  readonly check: number;
  readonly problem: ObjectProblem | undefined;
}

type ObjectProblem = "Damaged" | "Archived";

/**
 * Reads the objects that a restore needs, some at each check: first those whose listing has
 * changed, then those that it has not read yet, then those that it has read longest ago.
 */
export class BucketVerifier {
  readonly #config: { readonly intervalMs: number };
  readonly #replica: ReplicaDeps;
  readonly #snapshots: SnapshotReader;
  readonly #random: Random;
  readonly #known = new Map<string, Known>();
  /** Bytes that earlier checks have read too many, because of large tables. */
  #debt = 0;
  #checks = 0;

  /** `intervalMs`: the usual time between two checks. */
  constructor(
    config: { readonly intervalMs: number },
    deps: { replica: ReplicaDeps; snapshots: SnapshotReader; random: Random },
  ) {
    this.#config = config;
    this.#replica = deps.replica;
    this.#snapshots = deps.snapshots;
    this.#random = deps.random;
  }

  /** The keys of the needed objects that couldn't be read at the last check. */
  get problems(): ReadonlyMap<string, ObjectProblem> {
    return new Map(
      [...this.#known].flatMap(([key, { problem }]) => (problem ? [[key, problem] as const] : [])),
    );
  }

  /** `objects`: all needed objects that exist. Throws the bucket's errors. */
  async check(
    objects: readonly (NeededObject & ListedObject)[],
    signal: AbortSignal,
  ): Promise<void> {
    const check = ++this.#checks;
    const keys = new Set(objects.map(({ key }) => key));
    for (const key of this.#known.keys()) if (!keys.has(key)) this.#known.delete(key);
    const others = objects.filter(({ key }) => !key.startsWith(LOG_PREFIX));
    const entries = objects.filter(({ key }) => key.startsWith(LOG_PREFIX));
    const bytes = others.reduce((sum, { size }) => sum + size, 0);
    const budget =
      Math.max(CHECK_BYTES, (bytes * this.#config.intervalMs) / PASS_MS_MAX) - this.#debt;
    const chosen = this.#choose(others, budget);
    this.#debt = Math.max(0, chosen.bytes - budget);
    const all = new Set([
      ...objects.filter((object) => this.#isSuspect(object)),
      ...this.#choose(entries, CHECK_BYTES).objects,
      ...chosen.objects,
    ]);
    await eachParallel(all, PARALLEL_READS, signal, async (object, inner) => {
      const problem = await this.#read(object, inner);
      this.#known.set(object.key, { modifiedMs: object.modifiedMs, check, problem });
    });
  }

  /** The next check reads as much as usual. */
  forgetDebt(): void {
    this.#debt = 0;
  }

  #isSuspect({ key, modifiedMs, isArchived }: ListedObject): boolean {
    const known = this.#known.get(key);
    if (isArchived === true || known?.problem !== undefined) return true;
    return known !== undefined && !Object.is(known.modifiedMs, modifiedMs);
  }

  /** The order is random, so that primaries with short terms don't all read the same objects. */
  #choose<T extends ListedObject>(
    objects: readonly T[],
    budget: number,
  ): { readonly objects: readonly T[]; readonly bytes: number } {
    const order = objects
      .map((object) => {
        const check = this.#known.get(object.key)?.check ?? 0;
        return { object, isNew: check === 0, rank: check + this.#random.float() };
      })
      .toSorted((left, right) => left.rank - right.rank);
    const chosen: T[] = [];
    let bytes = 0;
    for (const { object, isNew } of order) {
      if (bytes >= budget) break;
      chosen.push(object);
      bytes += Math.max(object.size, isNew ? FIRST_READ_BYTES : NEXT_READ_BYTES);
    }
    return { objects: chosen, bytes };
  }

  /** An object that is gone is no problem here: the next listing shows whether it was needed. */
  async #read(
    { key, size, sha256 }: NeededObject & ListedObject,
    signal: AbortSignal,
  ): Promise<ObjectProblem | undefined> {
    const { bucket, reader, fetch } = this.#replica;
    try {
      if (sha256 === undefined) {
        const slot = Number.parseInt(key.slice(key.indexOf("/") + 1), 10);
        await (key.startsWith(LOG_PREFIX) ? reader : this.#snapshots).read(slot, signal);
        return undefined;
      }
      const fault = await contentFault(bucket, { key, size, sha256 }, signal, fetch);
      if (fault?.code === "ObjectUnreadable") throw fault.error;
      return fault?.code === "ObjectCorrupt" ? "Damaged" : undefined;
    } catch (error) {
      if (hasCode(error, "ObjectArchived")) return "Archived";
      if (isKind(error, "corrupt")) return "Damaged";
      throw error;
    }
  }
}
