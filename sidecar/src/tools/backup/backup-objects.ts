import { eachParallel } from "../../base/concurrency/each-parallel.ts";
import type { Logger } from "../../base/logger.ts";
import type { Random } from "../../base/random.ts";
import { sha256Hex } from "../../base/sha256.ts";
import type { ListedObject } from "../../bucket/bucket.ts";
import { TABLE_PREFIX, type Digest, type StoredPart } from "../../log/format/entry.ts";
import type { ImageState } from "../../log/format/image-state.ts";
import { fetchDefaults } from "../../replica/disk/table-fetch.ts";
import type { BackupPosition } from "../../replica/restore/backup-id.ts";
import { partsIn, type BackupStore } from "../../replica/restore/backup-store.ts";
import { contentFault, listedFault } from "../../replica/verify/object-fault.ts";

/** Each reused object is read once in this time. */
const CHECK_PERIOD_MS = 7 * 86_400_000;
/** A run reads a daily run's share, or these bytes if they are more. Later runs read the rest. */
const CHECK_SPAN_MS = 25 * 3_600_000;
const CHECK_BYTES = 10e9;

export interface BackupObjectsDeps {
  readonly store: BackupStore;
  readonly random: Random;
  readonly logger: Logger;
}

export interface BackupObjectsConfig {
  /** The newest backup, if there is one. `image`: undefined if it can't be read. */
  readonly base:
    | {
        readonly position: BackupPosition;
        readonly modifiedMs: number;
        readonly image: ImageState | undefined;
      }
    | undefined;
  /** The run reads the reused objects whose moment of the week is in this span. */
  readonly due: { readonly afterMs: number; readonly untilMs: number };
  /** Read every object that is reused. */
  readonly verify: boolean;
  /** Use the tables that other runs have uploaded since `base`. */
  readonly resumes: boolean;
}

type Content = Omit<StoredPart, "key">;

/** Writes the content to this key of the backups. */
type Upload = (key: string) => Promise<void>;

/** The keys of the objects that runs upload while this backup is the newest one begin with this. */
export function uploadsAfter(
  { timeline, slot }: BackupPosition = { timeline: 0, slot: 0 },
): string {
  return `${TABLE_PREFIX}${timeline}/backup/${slot}-`;
}

/** Ends the key of a table. With the uid, a key of encrypted backups doesn't show the digest. */
export function tableId({ cluster }: BackupStore, { sha256 }: Content): string {
  return sha256Hex(`${cluster.uid}\n${sha256}`);
}

/** The span that a run checks in a backup of `bytes`. A time in the future counts as now. */
export function dueSince(
  checkedMs: number | undefined,
  nowMs: number,
  bytes: number,
): BackupObjectsConfig["due"] {
  const lagMs = checkedMs !== undefined && checkedMs < nowMs ? nowMs - checkedMs : 0;
  // Further whole weeks would read the same objects again.
  const afterMs = nowMs - Math.min(lagMs, CHECK_PERIOD_MS + (lagMs % CHECK_PERIOD_MS));
  const spanMs = Math.max(CHECK_SPAN_MS, (CHECK_PERIOD_MS * CHECK_BYTES) / bytes);
  return { afterMs, untilMs: Math.trunc(Math.min(nowMs, afterMs + spanMs)) };
}

/** The objects of one run: those of the newest backup, those of killed runs, and new ones. */
export class BackupObjects {
  uploadedBytes = 0;
  /** The keys of damaged objects that were stored again. */
  readonly repaired: string[] = [];
  readonly #config: BackupObjectsConfig;
  readonly #deps: BackupObjectsDeps;
  readonly #placed = new Map<Digest, Promise<StoredPart>>();
  /** The stored objects that the run may use. */
  readonly #known: Map<Digest, StoredPart>;
  readonly #uploaded = new Set<string>();
  readonly #read = new Set<string>();
  /** By key. Each text completes "the object ...". */
  readonly #faults = new Map<string, string>();
  #left: ReadonlyMap<string, ListedObject> = new Map();

  private constructor(config: BackupObjectsConfig, deps: BackupObjectsDeps) {
    this.#config = config;
    this.#deps = deps;
    const parts = config.base?.image === undefined ? [] : partsIn(config.base.image);
    this.#known = new Map(parts.map((part) => [part.sha256, part]));
  }

  static async open(
    config: BackupObjectsConfig,
    deps: BackupObjectsDeps,
    signal: AbortSignal,
  ): Promise<BackupObjects> {
    const objects = new BackupObjects(config, deps);
    if (config.resumes)
      objects.#left = await deps.store.listObjects(signal, uploadsAfter(config.base?.position));
    return objects;
  }

  /** Returns the object with this content, and calls `upload` unless there is one. */
  placeTable(content: Content, upload: Upload): Promise<StoredPart> {
    const id = this.#config.resumes ? tableId(this.#deps.store, content) : undefined;
    return this.#once(content, upload, id);
  }

  /** For a part of a WAL or MANIFEST. No other run uses it until a backup refers to it. */
  placePart(content: Content, upload: Upload): Promise<StoredPart> {
    return this.#once(content, upload, undefined);
  }

  isDamaged({ key }: StoredPart): boolean {
    return this.#faults.has(key);
  }

  /** The next copy stores the object again. */
  setDamaged({ key, sha256 }: StoredPart, text: string): void {
    this.#faults.set(key, text);
    this.#placed.delete(sha256);
  }

  /**
   * Compares the objects of a copy with a listing, and reads those that are due. Returns a fault,
   * if there is any.
   */
  async check(copy: ImageState, signal: AbortSignal): Promise<string | undefined> {
    const listed = await this.#deps.store.listObjects(signal);
    let found: string | undefined;
    await eachParallel(partsIn(copy), fetchDefaults.parallelFiles, signal, async (part, inner) => {
      const object = listed.get(part.key);
      let fault = listedFault(part, object);
      if (object !== undefined && fault === undefined && this.#isDue(part, object)) {
        this.#read.add(part.key);
        fault = await contentFault(this.#deps.store.bucket, part, inner);
      }
      if (fault === undefined) return;
      this.setDamaged(part, fault.text);
      found = `the object ${part.key} ${fault.text}`;
    });
    return found;
  }

  reusedBytes(copy: ImageState): number {
    const reused = partsIn(copy).filter(({ key }) => !this.#uploaded.has(key));
    return reused.reduce((sum, { size }) => sum + size, 0);
  }

  #once({ size, sha256 }: Content, upload: Upload, id: string | undefined): Promise<StoredPart> {
    const known = this.#placed.get(sha256);
    if (known !== undefined) return known;
    const placed = this.#place({ size, sha256 }, upload, id);
    this.#placed.set(sha256, placed);
    placed.catch(() => this.#placed.delete(sha256));
    return placed;
  }

  async #place(content: Content, upload: Upload, id: string | undefined): Promise<StoredPart> {
    const { store, random, logger } = this.#deps;
    const old = this.#known.get(content.sha256);
    // Under its old key it also repairs the earlier backups.
    const key =
      old?.key ??
      uploadsAfter(this.#config.base?.position) +
        (id ?? Buffer.from(random.bytes(32)).toString("hex"));
    const part = { ...content, key };
    const fault = this.#faults.get(key);
    if (fault !== undefined || (old === undefined && !this.#left.has(key))) {
      await upload(key);
      this.#uploaded.add(key);
      this.uploadedBytes += content.size;
    }
    this.#known.set(content.sha256, part);
    if (this.#faults.delete(key)) {
      this.repaired.push(key);
      logger.warn({ key }, `The object ${key} in ${store.bucket.url} ${fault}. Stored it again.`);
    }
    return part;
  }

  /** Each object has its own moment in the week, so that every run reads its share. */
  #isDue({ key, sha256 }: StoredPart, { modifiedMs }: ListedObject): boolean {
    const { base, due, verify } = this.#config;
    if (this.#uploaded.has(key) || this.#read.has(key)) return false;
    if (verify) return true;
    // A first backup that is killed again and again must get ahead.
    if (base === undefined) return false;
    if (modifiedMs > base.modifiedMs) return true;
    const momentMs = Number.parseInt(sha256.slice(0, 12), 16) % CHECK_PERIOD_MS;
    const week = (ms: number): number => Math.floor((ms - momentMs) / CHECK_PERIOD_MS);
    return week(due.untilMs) > week(due.afterMs);
  }
}
