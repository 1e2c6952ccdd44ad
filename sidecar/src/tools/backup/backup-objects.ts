import type { Logger } from "../../base/logger.ts";
import type { Random } from "../../base/random.ts";
import type { Bucket, ListedObject } from "../../bucket/bucket.ts";
import { bytesSource } from "../../bucket/byte-source.ts";
import { TABLE_PREFIX, type Digest, type StoredPart } from "../../log/format/entry.ts";
import { isUnusableObject } from "../../log/strays.ts";
import { partsIn, type BackupStore } from "../../replica/restore/backup-store.ts";
import { contentFault, listedFault, type ObjectFault } from "../../replica/verify/object-fault.ts";
import type { Snapshot } from "../../log/format/snapshot.ts";

/** Has the time up to which the reused objects were read. */
const CHECKED_KEY = "checked";
/** Each reused object is read once in this time. */
const CHECK_PERIOD_MS = 7 * 86_400_000;

export interface BackupObjectsDeps {
  readonly store: BackupStore;
  readonly random: Random;
  readonly logger: Logger;
}

export interface BackupRun {
  /** Since 1970. */
  readonly startMs: number;
  /** Read every object before it is reused. */
  readonly verify: boolean;
}

interface LastCheck {
  /** By the clock of that run. */
  readonly startMs: number;
  /** By the store's clock. */
  readonly endMs: number;
}

/** Writes the content to this key of the backups. */
type Upload = (key: string) => Promise<void>;

/** The objects of one run: those of the newest backup that are intact, and new ones. */
export class BackupObjects {
  uploadedBytes = 0;
  reusedBytes = 0;
  /** The keys of damaged objects that were stored again. */
  readonly repaired: string[] = [];
  readonly #run: BackupRun;
  readonly #deps: BackupObjectsDeps;
  readonly #placed = new Map<Digest, Promise<StoredPart>>();
  #reusable = new Map<Digest, StoredPart>();
  #listed = new Map<string, ListedObject>();
  #lastCheck: LastCheck | undefined;

  constructor(run: BackupRun, deps: BackupObjectsDeps) {
    this.#run = run;
    this.#deps = deps;
  }

  /** Only the newest backup is safe from the retention of another run. */
  async reuse(newest: Snapshot, signal: AbortSignal): Promise<void> {
    const { store } = this.#deps;
    this.#reusable = new Map(partsIn(newest).map((part) => [part.sha256, part]));
    this.#listed = await store.listObjects(signal);
    this.#lastCheck = await readLastCheck(store.bucket, signal);
  }

  /** Returns the object with this content, and calls `upload` unless there is an intact one. */
  place(
    content: Omit<StoredPart, "key">,
    upload: Upload,
    signal: AbortSignal,
  ): Promise<StoredPart> {
    const { size, sha256 } = content;
    const known = this.#placed.get(sha256);
    if (known !== undefined) return known;
    const placed = this.#place({ size, sha256 }, upload, signal);
    this.#placed.set(sha256, placed);
    placed.catch(() => this.#placed.delete(sha256));
    return placed;
  }

  /** The next run reads the objects that are due after this one. */
  async saveCheck(signal: AbortSignal): Promise<void> {
    const text = Buffer.from(`${new Date(this.#run.startMs).toISOString()}\n`);
    await this.#deps.store.bucket.put(CHECKED_KEY, bytesSource(text), { signal });
  }

  async #place(
    content: Omit<StoredPart, "key">,
    upload: Upload,
    signal: AbortSignal,
  ): Promise<StoredPart> {
    const { store, random, logger } = this.#deps;
    const old = this.#reusable.get(content.sha256);
    const fault = old && (await this.#faultOf(old, signal));
    if (old !== undefined && fault === undefined) {
      this.reusedBytes += content.size;
      return old;
    }
    const id = Buffer.from(random.bytes(32)).toString("hex");
    // Under its old key it also repairs the earlier backups.
    const key = old?.key ?? `${TABLE_PREFIX}${this.#run.startMs}/backup/file-${id}`;
    await upload(key);
    this.uploadedBytes += content.size;
    if (fault !== undefined) {
      this.repaired.push(key);
      logger.warn(
        { key },
        `The object ${key} in ${store.bucket.url} ${fault.text}. Stored it again.`,
      );
    }
    return { ...content, key };
  }

  async #faultOf(part: StoredPart, signal: AbortSignal): Promise<ObjectFault | undefined> {
    const listed = this.#listed.get(part.key);
    const fault = listedFault(part, listed);
    if (listed === undefined || fault !== undefined || !this.#isDue(part, listed)) return fault;
    return await contentFault(this.#deps.store.bucket, part, signal);
  }

  /** Each object has its own moment in the week, so that every run reads its share. */
  #isDue({ sha256 }: StoredPart, { modifiedMs }: ListedObject): boolean {
    const { startMs, verify } = this.#run;
    const last = this.#lastCheck;
    if (verify || last === undefined || startMs < last.startMs || modifiedMs >= last.endMs)
      return true;
    const momentMs = Number.parseInt(sha256.slice(0, 12), 16) % CHECK_PERIOD_MS;
    const week = (ms: number): number => Math.floor((ms - momentMs) / CHECK_PERIOD_MS);
    return week(startMs) !== week(last.startMs);
  }
}

async function readLastCheck(bucket: Bucket, signal: AbortSignal): Promise<LastCheck | undefined> {
  try {
    const [listed] = (await bucket.list(CHECKED_KEY, { limit: 1, signal })).objects;
    const bytes = await bucket.get(CHECKED_KEY, { maxBytes: 64, signal });
    const startMs = Date.parse(
      Buffer.from(bytes ?? [])
        .toString()
        .trim(),
    );
    if (listed === undefined || Number.isNaN(startMs)) return undefined;
    return { startMs, endMs: listed.modifiedMs };
  } catch (error) {
    if (isUnusableObject(error)) return undefined;
    throw error;
  }
}
