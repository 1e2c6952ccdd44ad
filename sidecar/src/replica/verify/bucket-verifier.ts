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
  /** The expected digest. Undefined for entries and snapshots, which contain their own checksum. */
  readonly sha256?: Digest;
}

/**
 * About how much one check reads of the log, and again of the other objects, because reading costs
 * money. It reads more of the others if a pass over all of them would take longer than
 * `PASS_MS_MAX`.
 */
const CHECK_BYTES = 8 * MIB;
const PASS_MS_MAX = 30 * 24 * 3_600_000;
/** The least that a read counts against the budget: an object's first read, and each later one. */
const FIRST_READ_BYTES = 8 * 1024;
const NEXT_READ_BYTES = 512 * 1024;
const PARALLEL_READS = 4;

/** The result of the last read of an object. */
interface LastRead {
  /** The modification time that the listing showed when the object was read. */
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
  readonly #known = new Map<string, LastRead>();
  /**
   * The bytes by which large tables took earlier checks over their budget. Later checks read less.
   */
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

  /** Returns the needed objects that were damaged or archived at the last check, by key. */
  get problems(): ReadonlyMap<string, ObjectProblem> {
    return new Map(
      [...this.#known].flatMap(([key, { problem }]) => (problem ? [[key, problem] as const] : [])),
    );
  }

  /**
   * Reads all suspect objects and as many others as the budget allows, and updates `problems`.
   * `objects` must be all needed objects that exist, because any others are forgotten. Throws the
   * bucket's errors.
   */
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

  /** Gives the next check its full budget, even if earlier checks have read too much. */
  forgetDebt(): void {
    this.#debt = 0;
  }

  /**
   * Returns whether an object is archived, had a problem at its last read, or was modified since.
   */
  #isSuspect({ key, modifiedMs, isArchived }: ListedObject): boolean {
    const known = this.#known.get(key);
    if (isArchived === true || known?.problem !== undefined) return true;
    return known !== undefined && !Object.is(known.modifiedMs, modifiedMs);
  }

  /**
   * Chooses objects to read until `budget` bytes are used up, and returns them with their cost.
   * Unread objects come first, and then those read longest ago. Ties are broken at random, so that
   * short-lived primaries don't all read the same objects.
   */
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

  /**
   * Reads and verifies one object, and returns its problem, if any. A missing object is no problem
   * here, because the next listing shows whether it was needed.
   */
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
