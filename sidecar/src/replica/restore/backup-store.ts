import type { Compression } from "../../base/compression.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { Bucket, ListedObject } from "../../bucket/bucket.ts";
import { isBackupName } from "../../bucket/backup-name.ts";
import { pagesOf } from "../../bucket/list-pages.ts";
import {
  SNAPSHOT_PREFIX,
  snapshotKey,
  TABLE_PREFIX,
  type StoredPart,
} from "../../log/format/entry.ts";
import { objectsOf, oldestSlotNeeded } from "../../log/format/image.ts";
import type { ImageState } from "../../log/format/image-state.ts";
import { decodeSnapshot, SNAPSHOT_BYTES_MAX, type Snapshot } from "../../log/format/snapshot.ts";
import type { ClusterIdentity, Continuation } from "../../log/log-types.ts";
import { isOurs, slotIn } from "../../log/own-objects.ts";
import { isUnusableObject } from "../../log/strays.ts";
import { asBackupError } from "../disk/unreadable-object.ts";

export const NAME_PREFIX = "names/";

/** A snapshot that needs no log. A named backup is a copy of its snapshot under `names/`. */
export interface ListedBackup extends ListedObject {
  /** Only under `snapshots/`. */
  readonly slot?: number;
  readonly name?: string;
}

/** The backups of one slot. */
export interface BackupSummary {
  /** Undefined for a name that can't be read. */
  readonly slot: number | undefined;
  /** Of the slot, ISO 8601. */
  readonly time?: string;
  readonly names: string[];
  readonly bytes?: number;
  /** Why the snapshot can't be read. */
  readonly error?: string;
}

export interface BackupStoreDeps {
  /** Must retry transient errors. */
  readonly bucket: Bucket;
  readonly compression: Compression;
  /** The cluster whose backups these are. */
  readonly cluster: ClusterIdentity;
}

/** A prefix with the backups of one cluster (docs/reference/formats.md#backups). */
export class BackupStore {
  readonly bucket: Bucket;
  readonly compression: Compression;
  readonly cluster: ClusterIdentity;

  constructor({ bucket, compression, cluster }: BackupStoreDeps) {
    this.bucket = bucket;
    this.compression = compression;
    this.cluster = cluster;
  }

  /** The snapshots in the order of their slots, then the names. */
  async list(signal: AbortSignal): Promise<ListedBackup[]> {
    return [...(await this.listSlots(signal)), ...(await this.#listNames(signal))];
  }

  async listSlots(signal: AbortSignal): Promise<ListedBackup[]> {
    return (await listAll(this.bucket, SNAPSHOT_PREFIX, signal)).flatMap((object) => {
      const slot = slotIn(object.key);
      return slot === undefined ? [] : [{ ...object, slot }];
    });
  }

  async #listNames(signal: AbortSignal): Promise<ListedBackup[]> {
    return (await listAll(this.bucket, NAME_PREFIX, signal))
      .map((object) => ({ ...object, name: object.key.slice(NAME_PREFIX.length) }))
      .filter(({ name }) => isBackupName(name));
  }

  /** The objects that backups can refer to, by key. */
  async listObjects(signal: AbortSignal): Promise<Map<string, ListedObject>> {
    const objects = await listAll(this.bucket, TABLE_PREFIX, signal);
    return new Map(objects.filter(({ key }) => isOurs(key)).map((each) => [each.key, each]));
  }

  /**
   * Undefined if it is gone. Returns the error if only this snapshot can't be read. Throws
   * `FormatTooNew`, because callers replace and delete what they can't read.
   */
  async read(key: string, signal: AbortSignal): Promise<Snapshot | MetaMasterError | undefined> {
    for (let attempt = 1; ; attempt++) {
      try {
        return await this.#read(key, signal);
      } catch (error) {
        if (!isUnusableObject(error)) throw error;
        if (attempt === 2) return error;
      }
    }
  }

  async #read(key: string, signal: AbortSignal): Promise<Snapshot | undefined> {
    const bytes = await this.bucket.get(key, { maxBytes: SNAPSHOT_BYTES_MAX, signal });
    if (bytes === undefined) return undefined;
    const snapshot = await decodeSnapshot(bytes, key, this.compression);
    const { slot } = snapshot.position;
    const isBackup =
      snapshot.cluster === this.cluster.uid &&
      (slotIn(key) ?? slot) === slot &&
      oldestSlotNeeded(snapshot) > slot;
    if (!isBackup) {
      throw new MetaMasterError(
        "SnapshotCorrupt",
        `${key} is no backup of this cluster: it was copied from slot ${slot} of the cluster ${snapshot.cluster}.`,
      );
    }
    const origin = snapshot.name === undefined ? snapshotKey(slot) : NAME_PREFIX + snapshot.name;
    if (!key.startsWith(NAME_PREFIX) || key === origin) return snapshot;
    throw new MetaMasterError("SnapshotCorrupt", `${key} is a copy of another backup, ${origin}.`);
  }

  /** `selector`: a name, a slot or `latest`. Throws `BackupMissing`. */
  async select(selector: string, signal: AbortSignal): Promise<ListedBackup> {
    const all = await this.list(signal);
    const slot = /^\d+$/.test(selector) ? Number(selector) : undefined;
    const found =
      selector === "latest"
        ? await this.#latestOf(all, signal)
        : all.findLast(
            (each) => each.name === selector || (slot !== undefined && each.slot === slot),
          );
    if (found !== undefined) return found;
    // A name outlives the snapshot of its slot.
    for (const each of slot === undefined ? [] : all.filter(({ name }) => name !== undefined)) {
      const snapshot = await this.read(each.key, signal);
      if (isReadable(snapshot) && snapshot.position.slot === slot) return each;
    }
    throw backupMissing(this.bucket, selector === "latest" ? "" : ` ${selector}`);
  }

  /**
   * A name is the latest backup if the snapshot of its slot is lost. So may be one that can't be
   * read, unless a later backup was written.
   */
  async #latestOf(all: ListedBackup[], signal: AbortSignal): Promise<ListedBackup | undefined> {
    let latest = all.findLast(({ slot }) => slot !== undefined);
    let highest = latest?.slot ?? -1;
    const unreadable: ListedBackup[] = [];
    for (const each of all.filter(({ name }) => name !== undefined)) {
      const snapshot = await this.read(each.key, signal);
      if (snapshot instanceof MetaMasterError) unreadable.push(each);
      else if (snapshot !== undefined && snapshot.position.slot > highest)
        [latest, highest] = [each, snapshot.position.slot];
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
    const unknown = next?.error === undefined ? all.find(({ slot }) => slot === undefined) : next;
    if (unknown !== undefined) {
      const which = unknown.names[0] ?? unknown.slot;
      throw new MetaMasterError(
        "BackupDamaged",
        `The backup ${which} in ${this.bucket.url} may be the last one before ${time}, but it can't be read: ${unknown.error}`,
        { hint: "Run `metamaster backup list`, and choose a backup by its name or slot." },
      );
    }
    if (last === undefined) throw backupMissing(this.bucket, ` from ${time} or earlier`);
    return await this.load(String(last.slot), signal);
  }

  /** The value of `continues` for a cluster that is founded from these backups now. */
  async continuation(signal: AbortSignal): Promise<Continuation> {
    const slot = (await this.listSlots(signal)).at(-1)?.slot;
    return {
      backups: this.cluster.uid,
      timeline: 2,
      after: slot === undefined ? slot : `1-${slot}`,
    };
  }

  /** The backup that `latest` selects. It has `error` if it can't be read. */
  async newest(signal: AbortSignal): Promise<BackupSummary | undefined> {
    const found = await this.#latestOf(await this.list(signal), signal);
    const snapshot = found && (await this.read(found.key, signal));
    if (found === undefined || snapshot === undefined) return undefined;
    const names = found.name === undefined ? [] : [found.name];
    if (isReadable(snapshot)) return summaryOf(snapshot, names);
    return { slot: found.slot, names, error: snapshot.message };
  }

  /** Oldest first. */
  async summaries(signal: AbortSignal): Promise<BackupSummary[]> {
    const all: BackupSummary[] = [];
    for (const { key, slot, name } of await this.list(signal)) {
      const snapshot = await this.read(key, signal);
      if (snapshot === undefined) continue;
      const names = name === undefined ? [] : [name];
      if (!isReadable(snapshot)) {
        all.push({ slot, names, error: snapshot.message });
        continue;
      }
      const summary = summaryOf(snapshot, names);
      const same = all.find((each) => each.slot === summary.slot && each.error === undefined);
      if (same === undefined) all.push(summary);
      else same.names.push(...names);
    }
    const last = Number.MAX_SAFE_INTEGER;
    return all.toSorted((a, b) => (a.slot ?? last) - (b.slot ?? last));
  }
}

export function summaryOf(snapshot: Snapshot, names: string[]): BackupSummary {
  let bytes = 0;
  for (const file of snapshot.files.values())
    if (file.kind !== "directory") bytes += file.kind === "small" ? file.bytes.length : file.size;
  const time = new Date(snapshot.wallTimeMs).toISOString();
  return { slot: snapshot.position.slot, time, names, bytes };
}

export function isReadable(found: Snapshot | MetaMasterError | undefined): found is Snapshot {
  return found !== undefined && !(found instanceof MetaMasterError);
}

/** The objects that the files refer to, each once. */
export function partsIn({ files }: Pick<ImageState, "files">): StoredPart[] {
  const parts = [...files.values()].flatMap(objectsOf);
  return [...new Map(parts.map((part) => [part.key, part])).values()];
}

export function backupMissing({ url }: Bucket, which: string): MetaMasterError {
  return new MetaMasterError("BackupMissing", `${url} has no backup${which}.`);
}

async function listAll(
  bucket: Bucket,
  prefix: string,
  signal: AbortSignal,
): Promise<ListedObject[]> {
  const objects: ListedObject[] = [];
  for await (const page of pagesOf(bucket, prefix, signal)) objects.push(...page);
  return objects;
}
