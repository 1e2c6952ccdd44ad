import type { Compression } from "../../base/compression.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { Bucket, ListedObject } from "../../bucket/bucket.ts";
import { isBackupName } from "../../bucket/backup-name.ts";
import { listPages } from "../../bucket/list-pages.ts";
import { SNAPSHOT_PREFIX, TABLE_PREFIX, type StoredPart } from "../../log/format/entry.ts";
import { objectsOf, oldestSlotNeeded } from "../../log/format/mutable-file-set.ts";
import type { FileSet } from "../../log/format/file-set.ts";
import { decodeSnapshot, SNAPSHOT_BYTES_MAX, type Snapshot } from "../../log/format/snapshot.ts";
import type { ClusterIdentity, Continuation } from "../../log/log-types.ts";
import { isOurs } from "../../log/own-objects.ts";
import { isUnusableObject } from "../../log/strays.ts";
import { asBackupError } from "../disk/unreadable-object.ts";
import { backupId, backupKey, compareBackups, parseBackupId } from "./backup-id.ts";
import { positionInKey, timelineIn, type BackupPosition } from "./backup-id.ts";

export const NAME_PREFIX = "names/";
export const TIMELINE_PREFIX = "timelines/";
export const LAST_RUN_KEY = "last-run";
const PARALLEL_READS = 4;

/**
 * Returns the key of the object which records that another cluster was refused because of the
 * backups in this timeline.
 */
export function refusalKey(timeline: number): string {
  return `${TIMELINE_PREFIX}${timeline}.refused`;
}

/**
 * A backup as a listing shows it. A backup is a snapshot that needs no log. A named backup is a
 * copy of such a snapshot under `names/`.
 */
export interface ListedBackup extends ListedObject {
  /** The timeline and slot in the key. A named backup has `name` instead. */
  readonly position?: BackupPosition;
  readonly name?: string;
}

/** A listed backup under `snapshots/`, which has no name. */
export interface ListedSnapshot extends ListedObject {
  readonly position: BackupPosition;
}

/**
 * The result of reading a backup: its snapshot, the reason why it is unreadable, or undefined if it
 * doesn't exist.
 */
export type ReadBackup = Snapshot | MetaMasterError | undefined;

/** Describes the backup of one slot of one timeline, with all its names. */
export interface BackupSummary {
  /**
   * The ID that selects the backup. Like `slot`, it is undefined for an unreadable named backup.
   */
  readonly id: string | undefined;
  readonly slot: number | undefined;
  /** The time of the slot, ISO 8601. */
  readonly time?: string;
  readonly names: string[];
  readonly bytes?: number;
  /** Why the snapshot can't be read. */
  readonly error?: string;
}

/** The content of the object `last-run`, which a backup run writes after its snapshot. */
export interface LastRun {
  /** The newest backup. It is recorded so that its loss can be noticed. */
  readonly newest: BackupPosition;
  /**
   * How far the periodic check of reused objects has come: all that were due up to this time, in
   * milliseconds since 1970, have been read.
   */
  readonly checkedMs: number;
}

export interface BackupStoreDeps {
  /** Must retry transient errors. */
  readonly bucket: Bucket;
  readonly compression: Compression;
  /** The identity of the prefix, which is that of the cluster of timeline 1. */
  readonly cluster: ClusterIdentity;
}

/**
 * Lists and reads the backups in a prefix: those of one cluster, and of the clusters that were
 * recovered from them (docs/reference/formats.md#backups).
 */
export class BackupStore {
  readonly bucket: Bucket;
  readonly compression: Compression;
  readonly cluster: ClusterIdentity;

  constructor({ bucket, compression, cluster }: BackupStoreDeps) {
    this.bucket = bucket;
    this.compression = compression;
    this.cluster = cluster;
  }

  /**
   * Lists all backups without reading them: the unnamed ones, oldest first, and then the named
   * ones.
   */
  async list(signal: AbortSignal): Promise<ListedBackup[]> {
    const snapshots = await this.listSnapshots(signal);
    const names = (await listAll(this.bucket, NAME_PREFIX, signal))
      .map((object) => ({ ...object, name: object.key.slice(NAME_PREFIX.length) }))
      .filter(({ name }) => isBackupName(name));
    return [...snapshots, ...names];
  }

  /**
   * Lists all backups like `list`, and adds the newest backup according to `last-run` if it is
   * lost. `read` returns an error for that one, so that nobody uses an older backup unknowingly.
   */
  async listExpected(signal: AbortSignal): Promise<ListedBackup[]> {
    // Read `last-run` before the listing, because a backup run writes it after its snapshot.
    const position = (await this.lastRun(signal))?.newest;
    const all = await this.list(signal);
    if (
      position === undefined ||
      all.some((each) => compareBackups(each.position, position) >= 0)
    ) {
      return all;
    }
    for await (const [, found] of this.readEach(all.filter(isNamed), signal)) {
      if (isReadable(found) && compareBackups(this.positionOf(found), position) >= 0) return all;
    }

    const lost = { key: backupKey(position), size: 0, modifiedMs: Number.NaN, position };
    return all.toSpliced(all.findLastIndex((each) => !isNamed(each)) + 1, 0, lost);
  }

  /** Lists the unnamed backups, oldest first. */
  async listSnapshots(signal: AbortSignal): Promise<ListedSnapshot[]> {
    return (await listAll(this.bucket, SNAPSHOT_PREFIX, signal))
      .flatMap((object) => {
        const position = positionInKey(object.key);
        return position === undefined ? [] : [{ ...object, position }];
      })
      .toSorted((a, b) => compareBackups(a.position, b.position));
  }

  /**
   * Lists the tables and other data objects that backups can refer to, by key. Leaves out keys that
   * are not MetaMaster's.
   */
  async listObjects(
    signal: AbortSignal,
    prefix = TABLE_PREFIX,
  ): Promise<Map<string, ListedObject>> {
    const objects = await listAll(this.bucket, prefix, signal);
    return new Map(objects.filter(({ key }) => isOurs(key)).map((each) => [each.key, each]));
  }

  /**
   * Reads what the last backup run has recorded. Returns undefined if that is missing or damaged.
   */
  async lastRun(signal: AbortSignal): Promise<LastRun | undefined> {
    const [id, time = ""] = (await this.readLine(LAST_RUN_KEY, signal))?.split(" ") ?? [];
    const newest = parseBackupId(id);
    const checkedMs = Date.parse(time);
    return newest === undefined || Number.isNaN(checkedMs) ? undefined : { newest, checkedMs };
  }

  /**
   * Reads an object of one short line as trimmed text. Returns undefined if the object is missing
   * or unreadable, and throws errors that concern the whole bucket.
   */
  async readLine(key: string, signal: AbortSignal): Promise<string | undefined> {
    try {
      const bytes = await this.bucket.get(key, { maxBytes: 256, signal });
      return bytes && Buffer.from(bytes).toString().trim();
    } catch (error) {
      if (isUnusableObject(error)) return undefined;
      throw error;
    }
  }

  /**
   * Reads the backup with this key, and returns its snapshot, or undefined if it doesn't exist.
   * Returns the error if the backup is unreadable twice, or is the newest one and lost.
   *
   * Throws errors that concern the whole bucket. It also throws `FormatTooNew`, because callers
   * replace and delete unreadable backups.
   */
  async read(key: string, signal: AbortSignal): Promise<ReadBackup> {
    for (let attempt = 1; ; attempt++) {
      try {
        return await this.#read(key, signal);
      } catch (error) {
        if (!isUnusableObject(error)) throw error;
        if (attempt === 2) return error;
      }
    }
  }

  /**
   * Yields each backup with the result of `read`, in the given order. Reads a few in parallel, and
   * keeps only those in memory.
   */
  async *readEach<T extends ListedBackup>(
    backups: readonly T[],
    signal: AbortSignal,
  ): AsyncGenerator<readonly [T, ReadBackup]> {
    for (let at = 0; at < backups.length; at += PARALLEL_READS) {
      const some = backups.slice(at, at + PARALLEL_READS);
      yield* await Promise.all(
        some.map(async (each) => [each, await this.read(each.key, signal)] as const),
      );
    }
  }

  /**
   * Reads and decodes a backup once. Returns undefined if it doesn't exist. Throws
   * `SnapshotCorrupt` if it is the newest backup and missing, is no backup of this prefix, or was
   * copied from another key.
   */
  async #read(key: string, signal: AbortSignal): Promise<Snapshot | undefined> {
    const bytes = await this.bucket.get(key, { maxBytes: SNAPSHOT_BYTES_MAX, signal });
    if (bytes === undefined) {
      const newest = (await this.lastRun(signal))?.newest;
      if (newest === undefined || backupKey(newest) !== key) return undefined;
      throw new MetaMasterError(
        "SnapshotCorrupt",
        `The newest backup, ${backupId(newest)}, is lost: ${key} is missing.`,
      );
    }

    const snapshot = await decodeSnapshot(bytes, key, this.compression);
    const position = this.positionOf(snapshot);
    if (position.timeline === 0 || oldestSlotNeeded(snapshot) <= position.slot) {
      throw new MetaMasterError(
        "SnapshotCorrupt",
        `${key} is not a backup of this cluster: it was copied from slot ${position.slot} of the cluster ${snapshot.cluster}.`,
      );
    }

    const isName = key.startsWith(NAME_PREFIX) && snapshot.name !== undefined;
    const origin = isName ? NAME_PREFIX + snapshot.name : backupKey(position);
    if (key === origin) return snapshot;
    throw new MetaMasterError("SnapshotCorrupt", `${key} is a copy of another backup, ${origin}.`);
  }

  /**
   * Returns the timeline and slot of a snapshot. The timeline is 0 for a snapshot of an unrelated
   * cluster, which `read` never returns.
   */
  positionOf({ cluster, continues, position: { slot } }: Snapshot): BackupPosition {
    return { timeline: timelineIn(this.cluster, cluster, continues) ?? 0, slot };
  }

  /**
   * Finds the backup that `selector` specifies: a name, an ID or `latest`. The backup may be
   * unreadable. Throws `BackupMissing` if there is none, and `TargetAmbiguous` for `latest` if two
   * clusters compete for the prefix.
   */
  async select(selector: string, signal: AbortSignal): Promise<ListedBackup> {
    const all = await this.listExpected(signal);
    if (selector === "latest") {
      const conflict = await this.#findConflictOfLatest(all, signal);
      if (conflict !== undefined) throw conflict;
    }

    const wanted = parseBackupId(selector);
    const isWanted = (position: BackupPosition | undefined): boolean =>
      wanted !== undefined && position !== undefined && compareBackups(position, wanted) === 0;
    const found =
      selector === "latest"
        ? await this.#latestOf(all, signal)
        : all.find(({ name, position }) => name === selector || isWanted(position));
    if (found !== undefined) return found;

    // A named backup may have this ID, because it stays when the unnamed one of its slot expires.
    for await (const [each, snapshot] of this.readEach(wanted ? all.filter(isNamed) : [], signal)) {
      if (isReadable(snapshot) && isWanted(this.positionOf(snapshot))) return each;
    }
    throw backupMissing(this.bucket, selector === "latest" ? "" : ` ${selector}`);
  }

  /** Returns the error with which `latest` is refused if two clusters compete for the prefix. */
  async findConflict(signal: AbortSignal): Promise<MetaMasterError | undefined> {
    return await this.#findConflictOfLatest(await this.listSnapshots(signal), signal);
  }

  #findConflictOfLatest(
    all: readonly ListedBackup[],
    signal: AbortSignal,
  ): Promise<MetaMasterError | undefined> {
    return this.#findConflict(
      all.findLast((each) => !isNamed(each))?.position,
      "the latest",
      signal,
    );
  }

  /**
   * Returns `TargetAmbiguous` if another cluster was refused because of the timeline of `backup`.
   * Nothing in the store shows which of the two clusters is the real one: the old cluster that
   * returns after a recovery looks just like the original of a test cluster. `wanted` completes
   * "which backup is ...".
   */
  async #findConflict(
    backup: BackupPosition | undefined,
    wanted: string,
    signal: AbortSignal,
  ): Promise<MetaMasterError | undefined> {
    if (backup === undefined) return undefined;
    const key = refusalKey(backup.timeline);
    if ((await this.bucket.head(key, { signal })) === undefined) return undefined;

    const newestByTimeline = new Map<number, ListedSnapshot>();
    for (const each of await this.listSnapshots(signal)) {
      newestByTimeline.set(each.position.timeline, each);
    }
    const candidates: BackupSummary[] = [];
    for await (const [each, snapshot] of this.readEach([...newestByTimeline.values()], signal)) {
      if (snapshot !== undefined) candidates.push(this.summaryOf(each, snapshot));
    }

    const refusedAt = (await this.readLine(key, signal)) ?? "an unknown time";
    return ambiguousBackup(
      `It is unclear which backup in ${this.bucket.url} is ${wanted}, because two clusters write there. One has timeline ${backup.timeline}, and the other was last refused at ${refusedAt}. The newest backup of each timeline is`,
      candidates,
      `Choose a backup by its ID, from \`metamaster backup list\`. To end the conflict, stop the wrong cluster, or give it another \`backup.bucket.url\`. If it has timeline ${backup.timeline}, delete its backups with \`metamaster backup delete\`. Then remove the object ${key}.`,
    );
  }

  /**
   * Returns the backup with the highest timeline and slot, if there is any. That is a named backup
   * if the unnamed one of its slot is lost. An unreadable named backup might be the latest too, so
   * it is returned unless the best other candidate was stored after it.
   */
  async #latestOf(all: ListedBackup[], signal: AbortSignal): Promise<ListedBackup | undefined> {
    let latest = all.findLast((each) => !isNamed(each));
    let highest = latest?.position;
    const unreadable: ListedBackup[] = [];
    for await (const [each, snapshot] of this.readEach(all.filter(isNamed), signal)) {
      if (snapshot instanceof MetaMasterError) {
        unreadable.push(each);
      } else if (snapshot !== undefined && compareBackups(this.positionOf(snapshot), highest) > 0) {
        latest = each;
        highest = this.positionOf(snapshot);
      }
    }
    return unreadable.find(({ modifiedMs }) => modifiedMs >= (latest?.modifiedMs ?? 0)) ?? latest;
  }

  /**
   * Reads the snapshot of the backup that `selector` specifies: a name, an ID or `latest`. Throws
   * `BackupMissing` or `BackupDamaged` rather than fall back to another backup.
   */
  async load(selector: string, signal: AbortSignal): Promise<Snapshot> {
    const snapshot = await this.read((await this.select(selector, signal)).key, signal);
    if (isReadable(snapshot)) return snapshot;
    throw snapshot === undefined
      ? backupMissing(this.bucket, ` ${selector}`)
      : asBackupError(this.bucket, snapshot);
  }

  /**
   * Reads the last backup whose slot was written at or before `wallMs` (milliseconds since 1970).
   * Throws `BackupMissing` if there is none, and `BackupDamaged` if an unreadable backup might be
   * the right one. Throws `TargetAmbiguous` if the backups pass that time more than once, or if two
   * clusters compete for the prefix.
   */
  async loadAt(wallMs: number, signal: AbortSignal): Promise<Snapshot> {
    const time = new Date(wallMs).toISOString();
    const all = await this.summaries(signal);
    const last = all.findLast((each) => each.time !== undefined && each.time <= time);

    // An unreadable backup has no known time. It may be the right one if it comes next, or has no
    // ID.
    const next = all[last === undefined ? 0 : all.indexOf(last) + 1];
    const unknown = next?.error === undefined ? all.find(({ id }) => id === undefined) : next;
    if (unknown !== undefined) {
      const which = unknown.names[0] ?? unknown.id;
      throw new MetaMasterError(
        "BackupDamaged",
        `The backup ${which} in ${this.bucket.url} may be the last one before ${time}, but it can't be read: ${unknown.error}`,
        { hint: "Run `metamaster backup list`, and choose a backup by its name or ID." },
      );
    }

    if (last?.id === undefined) throw backupMissing(this.bucket, ` from ${time} or earlier`);
    const conflict = await this.#findConflict(
      parseBackupId(last.id),
      `the last one before ${time}`,
      signal,
    );
    if (conflict !== undefined) throw conflict;
    checkTimePassedOnce(this.bucket, all, time);
    return await this.load(last.id, signal);
  }

  /**
   * Returns the field `continues` for a cluster that is recovered from these backups now, with the
   * next free timeline and the ID of the newest backup. Doesn't reserve the timeline.
   */
  async continuation(signal: AbortSignal): Promise<Continuation> {
    // List the snapshots first, because a backup run reserves its timeline before it writes one.
    const newest = (await this.listSnapshots(signal)).at(-1)?.position;
    const taken = (await listAll(this.bucket, TIMELINE_PREFIX, signal))
      .map(({ key }) => key.slice(TIMELINE_PREFIX.length))
      .filter((name) => /^\d{1,9}$/.test(name));
    const timeline = Math.max(newest?.timeline ?? 1, ...taken.map(Number)) + 1;
    return { backups: this.cluster.uid, timeline, ...(newest && { after: backupId(newest) }) };
  }

  /**
   * Returns a summary of the backup that `latest` selects, or undefined if there are no backups.
   * The summary has `error` if the backup can't be read.
   */
  async newest(
    signal: AbortSignal,
  ): Promise<(BackupSummary & { readonly clusterUid: string | undefined }) | undefined> {
    const found = await this.#latestOf(await this.listExpected(signal), signal);
    if (found === undefined) return undefined;
    // If the backup has expired since the listing, report an error rather than no backups.
    const snapshot = await this.read(found.key, signal);
    const summary = this.summaryOf(found, snapshot ?? backupMissing(this.bucket, ` ${found.key}`));
    return { ...summary, clusterUid: isReadable(snapshot) ? snapshot.cluster : undefined };
  }

  /**
   * Reads all backups and returns their summaries, oldest first. Readable backups with the same ID
   * share one summary. Unreadable named backups come last.
   */
  async summaries(signal: AbortSignal): Promise<BackupSummary[]> {
    const all: BackupSummary[] = [];
    for await (const [each, snapshot] of this.readEach(await this.listExpected(signal), signal)) {
      if (snapshot === undefined) continue;
      const summary = this.summaryOf(each, snapshot);
      const same = all.find(({ id, error }) => id === summary.id && error === undefined);
      if (same === undefined || summary.error !== undefined) all.push(summary);
      else same.names.push(...summary.names);
    }

    const last = { timeline: Number.MAX_SAFE_INTEGER, slot: 0 };
    return all.toSorted((a, b) =>
      compareBackups(parseBackupId(a.id) ?? last, parseBackupId(b.id) ?? last),
    );
  }

  /** Builds the summary of one backup from its snapshot, or from the error of reading it. */
  summaryOf(
    { name, position }: { readonly name?: string | undefined; readonly position?: BackupPosition },
    snapshot: Snapshot | MetaMasterError,
  ): BackupSummary {
    const names = name === undefined ? [] : [name];
    if (!isReadable(snapshot)) {
      const id = position && backupId(position);
      return { id, slot: position?.slot, names, error: snapshot.message };
    }
    const id = backupId(this.positionOf(snapshot));
    const time = new Date(snapshot.wallTimeMs).toISOString();
    return { id, slot: snapshot.position.slot, time, names, bytes: bytesIn(snapshot) };
  }
}

/**
 * Throws `TargetAmbiguous` if a backup from after `time` is followed by one from before it, because
 * a clock has gone back. `all` is sorted by ID, and `time` is in ISO 8601.
 */
function checkTimePassedOnce({ url }: Bucket, all: readonly BackupSummary[], time: string): void {
  const readable = all.filter((each) => each.time !== undefined);
  const isBefore = readable.map((each) => each.time! <= time);
  const firstAfter = isBefore.indexOf(false);
  if (firstAfter < 0 || !isBefore.includes(true, firstAfter)) return;

  throw ambiguousBackup(
    `The backups in ${url} pass ${time} more than once, because a clock has gone back. The candidates are`,
    readable.filter((_, index) => isBefore[index] === true && isBefore[index + 1] !== true),
    "Choose a backup by its ID, from `metamaster backup list`.",
  );
}

/** Builds a `TargetAmbiguous` error whose message is `text`, followed by the candidates. */
function ambiguousBackup(
  text: string,
  candidates: readonly BackupSummary[],
  hint: string,
): MetaMasterError {
  const list = candidates.map(({ id, time = "unreadable" }) => `${id} (${time})`).join(", ");
  return new MetaMasterError("TargetAmbiguous", `${text}: ${list}.`, {
    hint,
    details: { candidates: candidates.map(({ id }) => id).join(" ") },
  });
}

function isNamed({ name }: ListedBackup): boolean {
  return name !== undefined;
}

/** Returns the total size of a file set's files, in bytes. */
export function bytesIn({ files }: Pick<FileSet, "files">): number {
  let bytes = 0;
  for (const file of files.values()) {
    if (file.kind !== "directory") bytes += file.kind === "small" ? file.bytes.length : file.size;
  }
  return bytes;
}

/** Returns whether the result of reading a backup is a snapshot, and not an error or undefined. */
export function isReadable(found: ReadBackup): found is Snapshot {
  return found !== undefined && !(found instanceof MetaMasterError);
}

/** Returns the objects in the bucket that a file set's files refer to, without duplicates. */
export function partsIn({ files }: Pick<FileSet, "files">): StoredPart[] {
  const parts = [...files.values()].flatMap(objectsOf);
  return [...new Map(parts.map((part) => [part.key, part])).values()];
}

/**
 * Builds the error for a backup that doesn't exist. `which` follows "has no backup", so it is empty
 * or begins with a space.
 */
export function backupMissing({ url }: Bucket, which: string): MetaMasterError {
  return new MetaMasterError("BackupMissing", `${url} has no backup${which}.`);
}

/** Lists all objects with a prefix into one array, however many pages that takes. */
export async function listAll(
  bucket: Bucket,
  prefix: string,
  signal: AbortSignal,
): Promise<ListedObject[]> {
  const objects: ListedObject[] = [];
  for await (const page of listPages(bucket, prefix, signal)) objects.push(...page);
  return objects;
}
