import * as z from "zod";
import { statusSchema, type ClusterMember } from "../../../api/src/status.ts";
import type { Clock } from "../base/clock.ts";
import type { Bucket } from "../bucket/bucket.ts";
import { bytesSource } from "../bucket/byte-source.ts";
import { listPages } from "../bucket/list-pages.ts";
import { readCluster } from "./cluster-identity.ts";
import { MEMBER_PREFIX } from "./format/entry.ts";
import { isUnusableObject } from "./strays.ts";

const SUFFIX = ".status";
const RECORD_BYTES_MAX = 4096;
/** A member that has been silent for longer is no longer listed. */
const LISTED_MS_MAX = 86_400_000;

const recordSchema = z.object({
  role: z.string().regex(/^\w+$/),
  canTakeOver: z.boolean(),
  isFailing: z.boolean().optional(),
  slot: z.number().optional(),
  requests: statusSchema.shape.requests,
  /** The member stores the next record before this time has passed. */
  validForMs: z.number(),
});

/** The status that a member publishes in the bucket. */
export type MemberRecord = z.output<typeof recordSchema>;

export interface MemberRecordsDeps {
  readonly bucket: Bucket;
  readonly clock: Clock;
  /** The cluster's uid. */
  readonly cluster: string;
  readonly member: string;
}

/**
 * Stores this member's status in the bucket as `members/<name>.status`, and reads those of the
 * others. Only `metamaster status` and `ui` use them, and no decision depends on them.
 */
export class MemberRecords {
  readonly #deps: MemberRecordsDeps;
  readonly #key: string;
  /** When this process last stored its record, in monotonic ms. */
  #storedMs: number | undefined;

  constructor(deps: MemberRecordsDeps) {
    this.#deps = deps;
    this.#key = `${MEMBER_PREFIX}${deps.member}${SUFFIX}`;
  }

  /**
   * Overwrites this member's status in the bucket. It does nothing if the prefix was emptied, or
   * has another cluster now.
   */
  async store(record: MemberRecord, signal: AbortSignal): Promise<void> {
    const { bucket, clock, cluster } = this.#deps;
    if ((await readCluster(bucket, signal))?.uid !== cluster) return;
    await bucket.put(this.#key, bytesSource(Buffer.from(JSON.stringify(record))), { signal });
    this.#storedMs = clock.monotonicMs();
  }

  /**
   * Reads the statuses of the other members from the bucket, in order of name, and adds the age of
   * each. It leaves out records that are damaged or older than a day.
   */
  async readOthers(signal: AbortSignal): Promise<ClusterMember[]> {
    const { bucket, clock } = this.#deps;
    const storedMs = this.#storedMs;
    const objects = [];
    for await (const page of listPages(bucket, MEMBER_PREFIX, signal)) {
      objects.push(...page.filter(({ key }) => key.endsWith(SUFFIX)));
    }

    // Measure ages by the store's clock, so that the clocks of the machines don't matter.
    const own = objects.find(({ key }) => key === this.#key);
    const nowMs =
      own === undefined || storedMs === undefined
        ? clock.wallMs()
        : own.modifiedMs + clock.monotonicMs() - storedMs;

    const members = objects.map(async ({ key, modifiedMs }) => {
      const ageMs = Math.max(0, nowMs - modifiedMs);
      const isListed = key !== this.#key && ageMs < LISTED_MS_MAX;
      const record = isListed ? await this.#read(key, signal) : undefined;
      if (record === undefined) return [];
      const { validForMs, ...said } = record;
      const name = key.slice(MEMBER_PREFIX.length, -SUFFIX.length);
      return [
        { name, ...said, ageSeconds: Math.round(ageMs / 1000), isSilent: ageMs > validForMs },
      ];
    });
    return (await Promise.all(members)).flat();
  }

  /**
   * Reads one member's record. Returns undefined if it is missing or damaged, because a running
   * member replaces it soon.
   */
  async #read(key: string, signal: AbortSignal): Promise<MemberRecord | undefined> {
    try {
      const bytes = await this.#deps.bucket.get(key, { maxBytes: RECORD_BYTES_MAX, signal });
      return recordSchema.safeParse(JSON.parse(Buffer.from(bytes ?? []).toString())).data;
    } catch (error) {
      if (error instanceof SyntaxError || isUnusableObject(error)) return undefined;
      throw error;
    }
  }
}
