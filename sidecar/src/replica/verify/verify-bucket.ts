import { databaseName } from "../../log/format/database-name.ts";
import { below } from "../disk/files/layout.ts";
import { eachParallel } from "../../base/concurrency/each-parallel.ts";
import { MetaMasterError, hasCode, messageOf } from "../../base/errors.ts";
import type { ListedObject } from "../../bucket/bucket.ts";
import { isStaged } from "../../log/staged.ts";
import { listPages } from "../../bucket/list-pages.ts";
import {
  LOG_PREFIX,
  TABLE_PREFIX,
  logKey,
  snapshotKey,
  type Position,
  type ReadEntry,
  type StoredPart,
} from "../../log/format/entry.ts";
import {
  differentFiles,
  MutableFileSet,
  objectsIn,
  objectsOf,
  oldestSlotNeeded,
} from "../../log/format/mutable-file-set.ts";
import { EMPTY_FILE_SET, databaseNames, type FileSet } from "../../log/format/file-set.ts";
import type { Snapshot } from "../../log/format/snapshot.ts";
import { contentFault, listedFault, type ObjectFault } from "./object-fault.ts";
import { replayFrom } from "../restore/restore.ts";
import type { ReplicaDeps } from "../disk/replica-deps.ts";
import type { SnapshotReader } from "../../log/log-types.ts";
import { slotIn } from "../../log/own-objects.ts";
import { isMisplaced, isUnusableObject } from "../../log/strays.ts";

/**
 * One problem that a verification has found. An `error` means that something can't be restored, and
 * a `warning` is unusual but harmless. `code` is stable.
 */
export interface Finding {
  readonly severity: "error" | "warning";
  readonly code: string;
  /** A key in the bucket or a path on the disk. */
  readonly subject: string;
  /** For a file on the disk: its name in the log. */
  readonly file?: string;
  readonly message: string;
}

/** The findings of a verification, and how much it has checked. */
export interface VerifyReport {
  readonly findings: readonly Finding[];
  readonly entries: number;
  readonly snapshots: number;
  readonly objects: number;
  /** Size of the checked objects or files. */
  readonly bytes: number;
  readonly end: Position;
}

export interface VerifyConfig {
  /**
   * Read every object and compare its sha256. Otherwise only check that it exists with the right
   * size.
   */
  readonly digests: boolean;
}

interface NeededPart extends StoredPart {
  /** What refers to the object. Shown in messages. */
  readonly by: string;
}

/** Builds a report's warning about an object that is not part of the cluster's history. */
export function strayFinding(key: string, why: string): Finding {
  return { severity: "warning", code: "StrayObject", subject: key, message: why };
}

/**
 * Checks the snapshots, the log and the objects in the bucket for damage. It continues after
 * errors, so that one report lists all of them.
 */
export async function verifyBucket(
  replica: ReplicaDeps,
  snapshots: SnapshotReader,
  config: VerifyConfig,
  signal: AbortSignal,
): Promise<VerifyReport> {
  const check = new BucketCheck(replica, snapshots);
  await check.checkSnapshots(signal);
  await check.checkLog(signal);
  await check.checkObjects(config, signal);
  return check.report();
}

/**
 * Collects the findings of one `verifyBucket`. Each step needs the results of those before it:
 * first the snapshots, then the log, then the objects.
 */
class BucketCheck {
  readonly #replica: ReplicaDeps;
  readonly #snapshotReader: SnapshotReader;
  readonly #findings: Finding[] = [];
  readonly #snapshots = new Map<number, Snapshot>();
  readonly #needed = new Map<string, NeededPart>();
  readonly #trimmed = new Set<string>();
  /** Garbage that the next trims will delete. */
  readonly #garbage = new Set<string>();
  #entries = 0;
  #objects = 0;
  #bytes = 0;
  #end: Position = { slot: -1, chain: "" };
  /** The expected last slot of the log, which is only used to report progress. */
  #lastSlot = -1;
  /** Why the log can't be replayed from the newest snapshot. */
  #replayError: MetaMasterError | undefined;

  constructor(replica: ReplicaDeps, snapshots: SnapshotReader) {
    this.#replica = replica;
    this.#snapshotReader = snapshots;
  }

  /** Returns the findings and counts that were collected so far. */
  report(): VerifyReport {
    return {
      findings: this.#findings,
      entries: this.#entries,
      snapshots: this.#snapshots.size,
      objects: this.#objects,
      bytes: this.#bytes,
      end: this.#end,
    };
  }

  /**
   * Reads all snapshots, and adds a finding for each unreadable one. Remembers those that are not
   * trimmed, and the objects that they need.
   */
  async checkSnapshots(signal: AbortSignal): Promise<void> {
    const slots = await this.#snapshotReader.list(signal);
    for (const slot of slots) {
      try {
        const snapshot = await this.#snapshotReader.read(slot, signal);
        if (snapshot !== undefined) this.#snapshots.set(slot, snapshot);
      } catch (error) {
        if (!isUnusableObject(error)) throw error;
        // A misplaced object is only a warning. If it has replaced a snapshot that a restore needs,
        // the check of the log reports a gap.
        if (isMisplaced(error)) this.#findings.push(strayFinding(snapshotKey(slot), error.message));
        else this.#addError(error.code, `snapshots/${slot}`, error.message);
      }
    }

    await this.#dropTrimmed(signal);
    for (const [slot, snapshot] of this.#snapshots) {
      this.#addNeeded(snapshot, `the snapshot at slot ${slot}`);
    }
  }

  /**
   * Replays the log from the newest snapshot to record which objects are trimmed or garbage, and
   * leaves trimmed snapshots out of the check. Those may still exist although what they need is
   * deleted.
   */
  async #dropTrimmed(signal: AbortSignal): Promise<void> {
    const newest = [...this.#snapshots.values()].at(-1);
    if (newest === undefined) return;

    const base = { fileSet: newest, errorIfTrimmed: undefined };
    let end: FileSet = newest;
    try {
      end = await replayFrom(this.#replica, undefined, base, { kind: "end" }, signal);
      this.#lastSlot = end.position.slot;
    } catch (error) {
      if (!(error instanceof MetaMasterError) || error.kind === "transient") throw error;
      this.#replayError = error;
    }

    for (const { keys } of end.trims) for (const key of keys) this.#trimmed.add(key);
    for (const key of end.garbage.keys()) this.#garbage.add(key);
    for (const [slot, snapshot] of this.#snapshots) {
      if (snapshot !== newest && oldestSlotNeeded(snapshot) <= end.trimmedThrough) {
        this.#snapshots.delete(slot);
      }
    }
  }

  /**
   * Reads the log from the oldest slot that a snapshot needs, or from slot 0, to its end. Adds
   * findings for gaps, damaged entries, snapshots that differ from the log, and missing databases.
   * Records the objects that the entries need.
   */
  async checkLog(signal: AbortSignal): Promise<void> {
    const [oldest] = this.#snapshots.values();
    const first = oldest === undefined ? 0 : oldestSlotNeeded(oldest);
    let fileSet = oldest === undefined ? new MutableFileSet(EMPTY_FILE_SET) : undefined;
    let previous: Position | undefined;
    if (oldest !== undefined && first > oldest.position.slot) {
      // The snapshot's own slot may be trimmed and is not read, so `#applyEntry` can't start there.
      fileSet = new MutableFileSet(oldest);
      previous = oldest.position;
      this.#end = oldest.position;
    }

    const known = this.#findings.length;
    let slot = first;
    for (; ; slot++) {
      const before = this.#findings.length;
      const entry = await this.#readOrReport(`log/${slot}`, () =>
        this.#replica.reader.read(slot, signal),
      );
      if (entry === undefined) {
        const isDamaged = this.#findings.length > before;
        const last = isDamaged ? slot : await this.#skipGap(slot, signal);
        if (last === undefined) break;
        slot = last;
        fileSet = undefined;
        previous = undefined;
        continue;
      }

      this.#entries++;
      this.#end = entry.position;
      if (previous !== undefined && entry.header.previous !== previous.chain) {
        this.#addError(
          "ChainBroken",
          `log/${slot}`,
          `the entry in slot ${slot} does not follow the entry in slot ${slot - 1}`,
        );
        fileSet = undefined;
      }
      previous = entry.position;
      fileSet = this.#applyEntry(fileSet, entry);
      const last = Math.max(slot, this.#lastSlot);
      this.#replica.progress.report("log", slot - first + 1, last - first + 1);
    }

    if (fileSet !== undefined) this.#addNeeded(fileSet.state(), "the log's end");
    this.#checkEnd(slot);
    // Usually the findings above name the cause more exactly.
    if (this.#replayError !== undefined && this.#findings.length === known) {
      this.#addError(this.#replayError.code, LOG_PREFIX, this.#replayError.message);
    }
    if (fileSet !== undefined) this.#checkDatabases(fileSet);
  }

  /**
   * Adds a finding for each configured database that the log lacks, or one if it has no database at
   * all. Does nothing if errors were already found.
   */
  #checkDatabases(end: MutableFileSet): void {
    // After a gap or a damaged entry, the end of the log is not known.
    if (this.#findings.some(({ severity }) => severity === "error")) return;
    const { dataDirectory, databases } = this.#replica.layout.layout;
    const names = databaseNames(end.state());
    const missing = databases.filter((path) => !names.includes(databaseName(path)));
    for (const path of names.length === 0 && missing.length === 0 ? [""] : missing) {
      const message = "the log has no database from there. Check that the master uses this path";
      this.#addError("DatabaseMissing", below(dataDirectory, path), message);
    }
  }

  /**
   * Adds a `LogGap` finding for each snapshot at or after `empty`, the first slot after the log's
   * end. A running primary can't cause this, because the snapshots were listed before the log was
   * read.
   */
  #checkEnd(empty: number): void {
    for (const slot of this.#snapshots.keys()) {
      if (slot < empty) continue;
      this.#addError(
        "LogGap",
        `log/${empty}`,
        `the log ends before this slot, but ${snapshotKey(slot)} was made later. Restore the lost entries from the bucket's versions. If the snapshot comes from a copy of this cluster, remove it`,
      );
    }
  }

  /**
   * Adds a finding for each needed object that is missing, archived or of the wrong size, and a
   * warning about unreferenced objects. With `digests` it also downloads the needed objects and
   * compares their SHA-256.
   */
  async checkObjects({ digests }: VerifyConfig, signal: AbortSignal): Promise<void> {
    const { bucket } = this.#replica;
    const listed = new Map<string, ListedObject>();
    for await (const page of listPages(bucket, TABLE_PREFIX, signal)) {
      for (const object of page) listed.set(object.key, object);
    }

    const whole: NeededPart[] = [];
    for (const [key, needed] of this.#needed) {
      if (this.#trimmed.has(key)) continue;
      this.#objects++;
      this.#bytes += listed.get(key)?.size ?? 0;
      const fault = listedFault(needed, listed.get(key));
      if (fault === undefined) whole.push(needed);
      else this.#reportFault(needed, fault);
    }

    this.#warnAboutUnreferenced(listed);
    if (digests) await this.#checkDigests(whole, signal);
  }

  /** Adds one warning if any listed objects are neither needed nor waiting for their deletion. */
  #warnAboutUnreferenced(listed: ReadonlyMap<string, ListedObject>): void {
    const known = [this.#needed, this.#trimmed, this.#garbage];
    // The copy of a backup stays for a week after a restore in place.
    const orphans = [...listed.keys()].filter(
      (key) => !isStaged(key) && !known.some((keys) => keys.has(key)),
    );
    if (orphans.length > 0) {
      const message = `no entry refers to ${orphans.length} objects under ${TABLE_PREFIX} (unfinished uploads)`;
      this.#findings.push({
        severity: "warning",
        code: "ObjectsUnreferenced",
        subject: orphans[0] ?? "",
        message,
      });
    }
  }

  /** Downloads the objects, and adds a finding for each one that doesn't match its SHA-256. */
  async #checkDigests(objects: readonly NeededPart[], signal: AbortSignal): Promise<void> {
    const { bucket, fetch, progress } = this.#replica;
    const total = objects.reduce((sum, { size }) => sum + size, 0);
    let done = 0;
    const onBytes = (bytes: number): void => {
      done += bytes;
      progress.report("objects", done, total);
    };
    const options = { rangeBytes: fetch.rangeBytes, onBytes };
    await eachParallel(objects, fetch.parallelFiles, signal, async (needed, inner) => {
      const fault = await contentFault(bucket, needed, inner, options);
      if (fault !== undefined) this.#reportFault(needed, fault);
    });
  }

  /**
   * Adds an error finding for a faulty object. Throws if the object is unreadable for another
   * reason than corruption.
   */
  #reportFault({ key, by }: NeededPart, fault: ObjectFault): void {
    if (fault.code === "ObjectUnreadable") this.#reportCorruption(key, fault.error);
    else this.#addError(fault.code, key, `it ${fault.text}, but ${by} needs it`);
  }

  /**
   * Applies an entry to `fileSet`, records the objects that it needs or trims, and compares the
   * result with the snapshot of that slot, if any. Returns the file set for the next entry.
   *
   * The file set is undefined before the first snapshot and after an error, until the next snapshot
   * provides one. Entries in between are checked only by themselves.
   */
  #applyEntry(fileSet: MutableFileSet | undefined, entry: ReadEntry): MutableFileSet | undefined {
    const { slot } = entry.position;
    for (const operation of entry.operations) {
      if (operation.type === "trim") for (const key of operation.keys) this.#trimmed.add(key);
    }

    const snapshot = this.#snapshots.get(slot);
    if (fileSet === undefined) {
      return snapshot === undefined ? undefined : this.#startAt(snapshot, entry);
    }

    try {
      for (const { operations } of fileSet.push(entry)) {
        for (const { key, size, sha256 } of operations.flatMap(objectsIn)) {
          this.#needed.set(key, { key, size, sha256, by: `the entry in slot ${slot}` });
        }
      }
    } catch (error) {
      this.#reportCorruption(`log/${slot}`, error);
      return undefined;
    }
    if (snapshot !== undefined) this.#compare(fileSet.state(), snapshot);
    return fileSet;
  }

  /**
   * Returns a new file set that starts at the snapshot. Adds a finding if the snapshot refers to
   * another entry than `entry`, which the log has in its slot.
   */
  #startAt(snapshot: Snapshot, entry: ReadEntry): MutableFileSet {
    if (snapshot.position.chain !== entry.position.chain) {
      this.#addError(
        "SnapshotMismatch",
        `snapshots/${snapshot.position.slot}`,
        "it refers to another entry than the log has in this slot",
      );
    }
    return new MutableFileSet(snapshot);
  }

  /**
   * Adds a finding for each file in which the snapshot differs from the file set computed from the
   * log.
   */
  #compare(fileSet: FileSet, snapshot: Snapshot): void {
    const subject = `snapshots/${snapshot.position.slot}`;
    for (const path of differentFiles(fileSet, snapshot)) {
      this.#addError("SnapshotMismatch", subject, `${path} differs from the log`);
    }
  }

  /**
   * Adds a finding for the gap that begins at this empty slot, and returns the gap's last slot.
   * Returns undefined if the log simply ends here.
   */
  async #skipGap(slot: number, signal: AbortSignal): Promise<number | undefined> {
    if (!(await this.#hasLaterEntries(slot, signal))) return undefined;
    const call = { startAfter: logKey(slot), limit: 1, signal };
    const key = (await this.#replica.bucket.list(LOG_PREFIX, call)).objects[0]?.key ?? "";
    const next = slotIn(key);
    if (next === undefined) return undefined;

    const missing =
      next === slot + 1
        ? `the entry in slot ${slot} is missing`
        : `the entries in slots ${slot} to ${next - 1} are missing`;
    this.#addError("LogGap", `log/${slot}`, `${missing}, but ${key} follows`);
    return next - 1;
  }

  /** Returns whether the log continues after this empty slot. */
  async #hasLaterEntries(slot: number, signal: AbortSignal): Promise<boolean> {
    try {
      return (await this.#replica.reader.findGap(slot, signal)) !== undefined;
    } catch (error) {
      if (hasCode(error, "LogGap")) return true;
      throw error;
    }
  }

  /**
   * Records the objects of the file set's files as needed. `by` describes the file set in messages.
   */
  #addNeeded(fileSet: FileSet, by: string): void {
    for (const file of fileSet.files.values()) {
      for (const { key, size, sha256 } of objectsOf(file)) {
        this.#needed.set(key, { key, size, sha256, by });
      }
    }
  }

  /**
   * Returns the result of `read`. If that fails on corrupt data, adds a finding and returns
   * undefined. Other errors are thrown.
   */
  async #readOrReport<T>(subject: string, read: () => Promise<T>): Promise<T | undefined> {
    try {
      return await read();
    } catch (error) {
      this.#reportCorruption(subject, error);
      return undefined;
    }
  }

  /**
   * Adds a finding for an error of the kind `corrupt`. Throws any other, which prevents the check.
   */
  #reportCorruption(subject: string, error: unknown): void {
    if (!(error instanceof MetaMasterError) || error.kind !== "corrupt") throw error;
    this.#addError(error.code, subject, messageOf(error));
  }

  #addError(code: string, subject: string, message: string): void {
    this.#findings.push({ severity: "error", code, subject, message });
  }
}
