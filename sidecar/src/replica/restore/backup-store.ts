import type { Compression } from "../../base/compression.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { Bucket, ListedObject } from "../../bucket/bucket.ts";
import { isBackupName } from "../../bucket/backup-name.ts";
import { pagesOf } from "../../bucket/list-pages.ts";
import { SNAPSHOT_PREFIX, TABLE_PREFIX, type StoredPart } from "../../log/format/entry.ts";
import { objectsOf, oldestSlotNeeded } from "../../log/format/image.ts";
import type { ImageState } from "../../log/format/image-state.ts";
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

/** A snapshot that needs no log. A named backup is a copy of its snapshot under `names/`. */
export interface ListedBackup extends ListedObject {
  /** Only under `snapshots/`. */
  readonly position?: BackupPosition;
  readonly name?: string;
}

export interface ListedSnapshot extends ListedObject {
  readonly position: BackupPosition;
}

/** Undefined if it is gone, and the error if it can't be read. */
export type ReadBackup = Snapshot | MetaMasterError | undefined;

/** The backups of one slot of one timeline. */
export interface BackupSummary {
  /** Selects the backup. Undefined for a name that can't be read, and so is `slot`. */
  readonly id: string | undefined;
  readonly slot: number | undefined;
  /** The time of the slot, ISO 8601. */
  readonly time?: string;
  readonly names: string[];
  readonly bytes?: number;
  /** Why the snapshot can't be read. */
  readonly error?: string;
}

export interface LastRun {
  /** Shows that the newest backup is lost. */
  readonly newest: BackupPosition;
  /** The reused objects that were due until this time have been read. */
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
 * Gives access to a prefix with the backups of one cluster, and of those that were recovered from
 * them (docs/reference/formats.md#backups).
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

  /** The snapshots, oldest first, then the names. */
  async list(signal: AbortSignal): Promise<ListedBackup[]> {
    const snapshots = await this.listSnapshots(signal);
    const names = (await listAll(this.bucket, NAME_PREFIX, signal))
      .map((object) => ({ ...object, name: object.key.slice(NAME_PREFIX.length) }))
      .filter(({ name }) => isBackupName(name));
    return [...snapshots, ...names];
  }

  /** Like `list`, with the newest backup even if it is lost. `read` then returns an error. */
  async listExpected(signal: AbortSignal): Promise<ListedBackup[]> {
    // In this order, because a run writes its snapshot first.
    const position = (await this.lastRun(signal))?.newest;
    const all = await this.list(signal);
    if (position === undefined || all.some((each) => compareBackups(each.position, position) >= 0))
      return all;
    for await (const [, found] of this.readEach(all.filter(isNamed), signal))
      if (isReadable(found) && compareBackups(this.positionOf(found), position) >= 0) return all;
    const lost = { key: backupKey(position), size: 0, modifiedMs: Number.NaN, position };
    return all.toSpliced(all.findLastIndex((each) => !isNamed(each)) + 1, 0, lost);
  }

  /** Oldest first. */
  async listSnapshots(signal: AbortSignal): Promise<ListedSnapshot[]> {
    return (await listAll(this.bucket, SNAPSHOT_PREFIX, signal))
      .flatMap((object) => {
        const position = positionInKey(object.key);
        return position === undefined ? [] : [{ ...object, position }];
      })
      .toSorted((a, b) => compareBackups(a.position, b.position));
  }

  /** The objects that backups can refer to, by key. */
  async listObjects(
    signal: AbortSignal,
    prefix = TABLE_PREFIX,
  ): Promise<Map<string, ListedObject>> {
    const objects = await listAll(this.bucket, prefix, signal);
    return new Map(objects.filter(({ key }) => isOurs(key)).map((each) => [each.key, each]));
  }

  /** Undefined if it is missing or damaged. */
  async lastRun(signal: AbortSignal): Promise<LastRun | undefined> {
    const [id, time = ""] = (await this.readLine(LAST_RUN_KEY, signal))?.split(" ") ?? [];
    const [newest, checkedMs] = [parseBackupId(id), Date.parse(time)];
    return newest === undefined || Number.isNaN(checkedMs) ? undefined : { newest, checkedMs };
  }

  /** An object of one short line. Undefined if it is missing or can't be read. */
  async readLine(key: string, signal: AbortSignal): Promise<string | undefined> {
    try {
      const bytes = await this.bucket.get(key, { maxBytes: 256, signal });
      return bytes && Buffer.from(bytes).toString().trim();
    } catch (error) {
      if (isUnusableObject(error)) return undefined;
      throw error;
    }
  }

  /** Throws `FormatTooNew`, because callers replace and delete what they can't read. */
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

  /** Keeps the order, and only a few snapshots in memory. */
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
        `${key} is no backup of this cluster: it was copied from slot ${position.slot} of the cluster ${snapshot.cluster}.`,
      );
    }
    const isName = key.startsWith(NAME_PREFIX) && snapshot.name !== undefined;
    const origin = isName ? NAME_PREFIX + snapshot.name : backupKey(position);
    if (key === origin) return snapshot;
    throw new MetaMasterError("SnapshotCorrupt", `${key} is a copy of another backup, ${origin}.`);
  }

  /** The timeline is 0 for a snapshot that belongs elsewhere. `read` returns no such one. */
  positionOf({ cluster, continues, position: { slot } }: Snapshot): BackupPosition {
    return { timeline: timelineIn(this.cluster, cluster, continues) ?? 0, slot };
  }

  /** `selector`: a name, an ID or `latest`. Throws `BackupMissing`. */
  async select(selector: string, signal: AbortSignal): Promise<ListedBackup> {
    const all = await this.listExpected(signal);
    const wanted = parseBackupId(selector);
    const isWanted = (position: BackupPosition | undefined): boolean =>
      wanted !== undefined && position !== undefined && compareBackups(position, wanted) === 0;
    const found =
      selector === "latest"
        ? await this.#latestOf(all, signal)
        : all.find(({ name, position }) => name === selector || isWanted(position));
    if (found !== undefined) return found;
    // A name outlives the snapshot of its slot.
    for await (const [each, snapshot] of this.readEach(wanted ? all.filter(isNamed) : [], signal))
      if (isReadable(snapshot) && isWanted(this.positionOf(snapshot))) return each;
    throw backupMissing(this.bucket, selector === "latest" ? "" : ` ${selector}`);
  }

  /**
   * A name is the latest backup if the snapshot of its slot is lost. So may be one that can't be
   * read, unless a later backup was written.
   */
  async #latestOf(all: ListedBackup[], signal: AbortSignal): Promise<ListedBackup | undefined> {
    let latest = all.findLast((each) => !isNamed(each));
    let highest = latest?.position;
    const unreadable: ListedBackup[] = [];
    for await (const [each, snapshot] of this.readEach(all.filter(isNamed), signal)) {
      if (snapshot instanceof MetaMasterError) unreadable.push(each);
      else if (snapshot !== undefined && compareBackups(this.positionOf(snapshot), highest) > 0)
        [latest, highest] = [each, this.positionOf(snapshot)];
    }
    return unreadable.find(({ modifiedMs }) => modifiedMs >= (latest?.modifiedMs ?? 0)) ?? latest;
  }

  /** Never takes another backup instead. Throws `BackupMissing` and `BackupDamaged`. */
  async load(selector: string, signal: AbortSignal): Promise<Snapshot> {
    const snapshot = await this.read((await this.select(selector, signal)).key, signal);
    if (isReadable(snapshot)) return snapshot;
    throw snapshot === undefined
      ? backupMissing(this.bucket, ` ${selector}`)
      : asBackupError(this.bucket, snapshot);
  }

  /** The last backup whose slot was written at or before this time. Throws like `load`. */
  async loadAt(wallMs: number, signal: AbortSignal): Promise<Snapshot> {
    const time = new Date(wallMs).toISOString();
    const all = await this.summaries(signal);
    const last = all.findLast((each) => each.time !== undefined && each.time <= time);
    // One that can't be read may be the right one.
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
    return await this.load(last.id, signal);
  }

  /** The value of `continues` for a cluster that is founded from these backups now. */
  async continuation(signal: AbortSignal): Promise<Continuation> {
    // In this order, because a run takes its timeline before it writes a snapshot.
    const newest = (await this.listSnapshots(signal)).at(-1)?.position;
    const taken = (await listAll(this.bucket, TIMELINE_PREFIX, signal))
      .map(({ key }) => key.slice(TIMELINE_PREFIX.length))
      .filter((name) => /^\d{1,9}$/.test(name));
    const timeline = Math.max(newest?.timeline ?? 1, ...taken.map(Number)) + 1;
    return { backups: this.cluster.uid, timeline, ...(newest && { after: backupId(newest) }) };
  }

  /** The backup that `latest` selects. It has `error` if it can't be read. */
  async newest(
    signal: AbortSignal,
  ): Promise<(BackupSummary & { readonly clusterUid: string | undefined }) | undefined> {
    const found = await this.#latestOf(await this.listExpected(signal), signal);
    if (found === undefined) return undefined;
    // One that has expired in the meantime must not look like having no backups.
    const snapshot = await this.read(found.key, signal);
    const summary = this.summaryOf(found, snapshot ?? backupMissing(this.bucket, ` ${found.key}`));
    return { ...summary, clusterUid: isReadable(snapshot) ? snapshot.cluster : undefined };
  }

  /** Oldest first. */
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

function isNamed({ name }: ListedBackup): boolean {
  return name !== undefined;
}

/** The total size of an image's files, in bytes. */
export function bytesIn({ files }: Pick<ImageState, "files">): number {
  let bytes = 0;
  for (const file of files.values())
    if (file.kind !== "directory") bytes += file.kind === "small" ? file.bytes.length : file.size;
  return bytes;
}

/** Whether reading a backup has returned its snapshot, and not an error or nothing. */
export function isReadable(found: ReadBackup): found is Snapshot {
  return found !== undefined && !(found instanceof MetaMasterError);
}

/** The objects that the files refer to, each once. */
export function partsIn({ files }: Pick<ImageState, "files">): StoredPart[] {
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
  for await (const page of pagesOf(bucket, prefix, signal)) objects.push(...page);
  return objects;
}
