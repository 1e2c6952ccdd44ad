import { DamageFound } from "../source/damage-found.ts";
import { findTableDamage } from "../../disk/table-damage.ts";
import { exponentialBackoff } from "../../../base/concurrency/backoff.ts";
import { isWorthReporting, retry, type FailedAttempt } from "../../../base/concurrency/retry.ts";
import { untilAborted } from "../../../base/concurrency/scope.ts";
import { MetaMasterError, codeOf, hasCode, isKind } from "../../../base/errors.ts";
import type { FileStat } from "../../../base/file-system.ts";
import { sha256Hex } from "../../../base/sha256.ts";
import type { Problems } from "../../../base/problems.ts";
import { bytesSource } from "../../../bucket/byte-source.ts";
import { putFile } from "../../../bucket/put-file.ts";
import type { Digest, ReplicatedPath, Operation, StoredPart } from "../../../log/format/entry.ts";
import type { FileSet } from "../../../log/format/file-set.ts";
import { identityOf, FileDigests } from "../../disk/file-digests.ts";
import type { BacklogWatch } from "../append/backlog-watch.ts";
import { AwaitedFiles } from "./awaited-files.ts";
import type { NamedUploads, TransferDeps } from "./checkpoint-types.ts";
import type { ShippedFileSet } from "../source/shipped-file-set.ts";
import { TableKeys, type StoredFile } from "./table-keys.ts";
import { UploadEntries } from "./upload-entries.ts";
import { UploadProgress } from "./upload-progress.ts";
import { identityKey, digestsByIdentity, type Identities } from "../../disk/local-state.ts";
import { syncFile } from "../../disk/files/copy-file.ts";

const BACKOFF = { minMs: 200, maxMs: 15_000 };
/**
 * How long writes wait for a chunk that could also travel as patches: at least `msMin`, and on a
 * slow link some multiple of the time that the last chunk took.
 */
const PATIENCE = { msMin: 400, factor: 3 };

/**
 * A file to upload. For a checkpoint, `local` is a hard link, so the file stays until it is
 * uploaded.
 */
export interface Upload {
  /** The database's name, or `_extra` for an extra file. The key is derived from it. */
  readonly folder: string;
  readonly file: string;
  readonly local: string;
  readonly stat: FileStat;
  /** Set for a table or blob file, which must pass RocksDB's own checksums. */
  readonly checked?: { readonly path: ReplicatedPath; readonly isBlockBased: boolean };
}

/** The key, size and digest of an uploaded object. */
export type Uploaded = StoredPart;

/** See `ShipConfig`. */
export interface UploaderConfig {
  readonly parallel: number;
  readonly backlogBytesMax: number;
}

export interface UploaderDeps extends TransferDeps {
  /** The state of the log at this epoch's claim. */
  readonly fileSet: FileSet;
  readonly identities: Identities;
  readonly shipped: ShippedFileSet;
  readonly backlog: BacklogWatch;
  /** Decides when so many bytes of a table may be sent. */
  readonly priority: { waitForTurn(bytes: number, signal: AbortSignal): Promise<void> };
  /** Aborts when the epoch ends. */
  readonly signal: AbortSignal;
}

/**
 * Uploads tables and the chunks of extra files, some in parallel. It skips content that the file
 * set refers to or that is uploaded already. The key depends on the digest, so each file is read
 * twice, the second time from the page cache.
 *
 * A new object is fresh, and pinned against garbage collection, until a file in the log refers to
 * it. If no file ever will, it is abandoned, and a trim of the log deletes it.
 */
export class Uploader {
  readonly parallel: number;
  readonly entries: UploadEntries;
  readonly progress: UploadProgress;
  readonly awaited: AwaitedFiles;
  /** The objects of the checkpoints in progress. */
  readonly planned = new Set<ReadonlyMap<unknown, Uploaded>>();
  /** The progress of the current call of `uploadAll`, if there is one. */
  running: { doneBytes: number; totalBytes: number } | undefined;
  /** Keys of the file set that the bucket has lost. */
  lost = new Set<string>();
  /** Keys that no entry will ever refer to. They stay here until a trim lists them for deletion. */
  readonly abandoned = new Set<string>();
  readonly #deps: UploaderDeps;
  readonly #digests: FileDigests;
  /** The tables that this disk had at the claim, by `identityKey`. */
  readonly #atClaim: ReadonlyMap<string, Digest>;
  readonly #shipped: ShippedFileSet;
  readonly #keys: TableKeys;
  /** The uploaded objects that no file in the log uses yet. */
  readonly #fresh = new Map<Digest, Uploaded>();
  /**
   * The keys among `#fresh` that an earlier epoch has uploaded, until the bucket confirms that they
   * exist.
   */
  readonly #inherited = new Set<string>();
  /** Uploads of earlier epochs with the same content as one of `#fresh`. */
  readonly #twins: Uploaded[] = [];
  /** The chunks among `#fresh`. Each has a key that is never used again. */
  readonly #freshChunks = new Set<Digest>();
  /**
   * The digests of all content passed to `uploadChunk` since `abandonChunks`. A chunk may share the
   * object of an uploaded table.
   */
  readonly #plannedChunks = new Set<Digest>();
  #chunks = 0;
  /** How long the last successful PUT request for a chunk took. */
  #chunkMs = 0;
  /** How many uploads of chunks are still running although `tryChunk` has given up on them. */
  #lateChunks = 0;
  /** The keys of the uploads in progress. */
  readonly #putting = new Set<string>();
  /** The uploads in progress, by digest. These promises never reject. */
  readonly #underWay = new Map<Digest, Promise<void>>();
  readonly #problems: Problems;
  #hasWarned = false;

  constructor({ parallel, backlogBytesMax }: UploaderConfig, deps: UploaderDeps) {
    this.#deps = deps;
    this.#problems = deps.problems.childUntil();
    this.#digests = new FileDigests(deps.fs);
    this.#shipped = deps.shipped;
    this.parallel = parallel;
    this.entries = new UploadEntries(deps, backlogBytesMax);
    this.progress = new UploadProgress(deps.clock);
    this.awaited = new AwaitedFiles(deps.clock, deps.backlog);
    this.#keys = new TableKeys(deps.writer.epoch, deps.random);
    this.#atClaim = digestsByIdentity(deps);

    for (const { key, size, sha256 } of deps.fileSet.uploads.values()) {
      const twin = this.#fresh.get(sha256);
      if (twin !== undefined) this.#twins.push(twin);
      this.#fresh.set(sha256, { key, size, sha256 });
      this.#inherited.add(key);
    }
  }

  /**
   * Returns the keys of objects that are being uploaded or not used yet. Garbage collection must
   * keep them, because an entry will refer to them soon.
   */
  pinnedKeys(): readonly string[] {
    return [...this.#putting, ...[...this.#fresh.values()].map(({ key }) => key)];
  }

  /**
   * Records that a file in the log now refers to a newly uploaded object. The object is no longer
   * pinned, and no later upload gets its key.
   */
  markReferenced(sha256: Digest, key: string): void {
    if (this.#fresh.get(sha256)?.key !== key) return;
    this.#fresh.delete(sha256);
    this.entries.recordUsed(key);
    if (!this.#freshChunks.delete(sha256)) this.#keys.retire(key);
  }

  /**
   * Marks all uploaded chunks that no file uses as garbage. Call it after the extra files were
   * appended to the log, when the remaining chunks are those of outdated plans.
   */
  abandonChunks(): void {
    for (const sha256 of this.#freshChunks) {
      const key = this.#fresh.get(sha256)?.key;
      if (key !== undefined) this.abandoned.add(key);
      this.#fresh.delete(sha256);
    }
    this.#freshChunks.clear();
    this.#plannedChunks.clear();
  }

  /**
   * Returns the cached SHA-256 of the file with this stat, or undefined if the file would have to
   * be read.
   */
  digestOf(stat: FileStat): Digest | undefined {
    return this.#digests.cachedDigest(stat) ?? this.#atClaim.get(identityKey(stat));
  }

  /**
   * Returns whether the file set or an unused upload has an object with the content of the file
   * with this stat. It does no I/O, so it returns false if the file's digest isn't known yet. It
   * returns true even if the bucket has lost that object.
   */
  has(stat: FileStat): boolean {
    const sha256 = this.digestOf(stat);
    return sha256 !== undefined && this.#keyOf(sha256) !== undefined;
  }

  /**
   * Marks the unused uploads as garbage, and withdraws their announcements in the log. It keeps the
   * chunks of extra files, and the uploads that belong to a checkpoint in progress or may belong to
   * one of these files.
   */
  keepOnly(files: readonly FileStat[]): void {
    const kept = new Set<Digest | number>([...this.#plannedChunks, ...this.#freshChunks]);
    // A file that was not read yet may be any upload of its size.
    for (const stat of files) kept.add(this.#digests.cachedDigest(stat) ?? stat.size);
    for (const plan of this.planned) for (const { sha256 } of plan.values()) kept.add(sha256);
    const isUnused = ({ sha256, size }: Uploaded): boolean => !kept.has(sha256) && !kept.has(size);
    this.#discard([...this.#twins.splice(0), ...[...this.#fresh.values()].filter(isUnused)]);
  }

  /** Waits until the log has announced the uploads so far, and returns what standbys download. */
  async announcedUploads(signal: AbortSignal): Promise<NamedUploads> {
    const slot = await untilAborted(this.entries.waitUntilWritten(), signal);
    return { slot, expectedMs: this.progress.downloadedMs };
  }

  /** Removes the keys from `abandoned` that the trims among `operations` list for deletion. */
  forgetTrimmed(operations: readonly Operation[]): void {
    for (const operation of operations) {
      if (operation.type === "trim") for (const key of operation.keys) this.abandoned.delete(key);
    }
  }

  /**
   * Returns whether a new entry may still refer to this object. It may not once the object was
   * given up, or the last file that used it has left the file set.
   */
  isUsable({ sha256, key }: Uploaded): boolean {
    return this.#fresh.get(sha256)?.key === key || this.#shipped.keyOf(sha256) === key;
  }

  /**
   * Uploads all files and calls `done` for each. Retries transient errors until `signal` aborts.
   * Throws `FileChanged` and `FileNotFound` if a new cut is needed, and all errors that are not
   * transient.
   */
  async uploadAll(
    uploads: readonly Upload[],
    signal: AbortSignal,
    done: (upload: Upload, uploaded: Uploaded) => void,
  ): Promise<void> {
    const total = uploads.reduce((sum, { stat }) => sum + stat.size, 0);
    const running = { doneBytes: 0, totalBytes: total };
    let next = 0;
    const failure = new AbortController();
    const both = AbortSignal.any([signal, failure.signal]);
    const work = async (): Promise<void> => {
      for (let upload = uploads[next++]; upload !== undefined; upload = uploads[next++]) {
        const uploaded = await this.uploadFile(upload, both);
        running.doneBytes += upload.stat.size;
        this.#deps.progress.report("upload", running.doneBytes, total);
        done(upload, uploaded);
      }
    };

    this.running ??= running;
    const workers = Array.from({ length: Math.min(this.parallel, uploads.length) }, work);
    try {
      await Promise.all(workers);
    } catch (error) {
      failure.abort(error);
      await Promise.allSettled(workers);
      throw error;
    } finally {
      if (this.running === running) this.running = undefined;
    }
  }

  /**
   * Uploads a chunk of an extra file, unless the bucket has that content, and returns its object.
   * Retries transient errors until `signal` aborts.
   */
  uploadChunk(bytes: Uint8Array, signal: AbortSignal): Promise<Uploaded> {
    const { bucket, clock } = this.#deps;
    const content = { folder: "_extra", file: `chunk-${++this.#chunks}`, sha256: sha256Hex(bytes) };
    this.#plannedChunks.add(content.sha256);
    return this.#store(content, bytes.length, signal, async (key) => {
      await this.#retry(content, signal, async () => {
        const startedMs = clock.monotonicMs();
        // Copy the bytes, because a request that was given up may still read them.
        await bucket.put(key, bytesSource(bytes.slice()), { signal, isUrgent: true });
        this.#chunkMs = clock.monotonicMs() - startedMs;
      });
      if (!this.lost.has(key)) this.#freshChunks.add(content.sha256);
    });
  }

  /** Whether there are tails, and the bucket seems to be unavailable or has a backlog to take. */
  get isBucketInDoubt(): boolean {
    const { backlog } = this.#deps;
    return backlog.isBehind || (backlog.hasTails && this.#lateChunks > 0);
  }

  /**
   * Like `uploadChunk`, for a chunk that can also travel as patches. While there are tails, it
   * returns undefined instead of waiting for a bucket that is in doubt, refuses the chunk, or takes
   * unusually long. A late upload continues, and the bucket is in doubt until it ends.
   */
  async tryChunk(bytes: Uint8Array, signal: AbortSignal): Promise<Uploaded | undefined> {
    const { backlog } = this.#deps;
    if (!backlog.hasTails) return await this.uploadChunk(bytes, signal);
    if (this.isBucketInDoubt && this.#keyOf(sha256Hex(bytes)) === undefined) return undefined;

    // A late upload outlives the caller's buffer and signal.
    const upload = this.uploadChunk(bytes.slice(), this.#deps.signal).catch((error: unknown) => {
      if (!codeOf(error).startsWith("Bucket")) throw error;
      return undefined;
    });
    const patienceMs = Math.max(PATIENCE.msMin, PATIENCE.factor * this.#chunkMs);
    const uploaded = await backlog.waitFor(untilAborted(upload, signal), patienceMs);
    if (uploaded !== undefined) return uploaded;

    this.#lateChunks++;
    void Promise.allSettled([upload]).then(() => this.#lateChunks--);
    return undefined;
  }

  /**
   * Uploads one file, unless the bucket has its content, and returns its object. Retries transient
   * errors until `signal` aborts. Throws `FileChanged` or `FileNotFound` if the file changes
   * meanwhile, and `DamageFound` if a table fails RocksDB's checksums.
   */
  async uploadFile(upload: Upload, signal: AbortSignal): Promise<Uploaded> {
    const { local: path, stat } = upload;
    const known = this.digestOf(stat);
    // After a power failure, a file with the same identity must have the same content. RocksDB
    // syncs its own tables, but not a copy.
    if (known === undefined && upload.checked === undefined) await syncFile(this.#deps.fs, path);
    // An actual upload needs a digest from this epoch, because the file may have been damaged since
    // an earlier one.
    const { sha256, size } =
      known !== undefined && this.has(stat) && this.lost.size === 0
        ? { sha256: known, size: stat.size }
        : await this.#digests.digestOf(path, stat, signal);

    await this.#verifyInherited(upload, sha256, signal);
    const beforePart = (bytes: number): Promise<void> =>
      this.#deps.priority.waitForTurn(bytes, signal);
    return await this.#store({ ...upload, sha256 }, size, signal, async (key) => {
      await this.#retry(upload, signal, () =>
        this.progress.measure(sha256, (onRead) =>
          putFile(this.#deps, { key, path, size, onRead, beforePart }, signal),
        ),
      );
      // If the file has changed, the object may differ from the digest.
      const after = await this.#deps.fs.stat(path);
      if (after === undefined || identityOf(after) !== identityOf(stat)) {
        throw fileChanged(path, undefined);
      }
      await this.#verifyChecksums(upload, signal);
    });
  }

  /**
   * Checks that an unused object with this content from an earlier epoch is still in the bucket,
   * and discards it if it is missing or has the wrong size. No other check covers such an object,
   * and that epoch may be long ago.
   */
  async #verifyInherited(upload: Upload, sha256: Digest, signal: AbortSignal): Promise<void> {
    const object = this.#fresh.get(sha256);
    if (object === undefined || !this.#inherited.has(object.key)) return;
    await this.#retry(upload, signal, async () => {
      const size = await this.#deps.bucket.head(object.key, { signal });
      // Another caller may have come first.
      if (this.#inherited.delete(object.key) && size !== object.size) this.#discard([object]);
    });
  }

  /** Marks unused uploads as garbage, and withdraws their announcements in the log. */
  #discard(objects: readonly Uploaded[]): void {
    for (const { sha256, key } of objects) {
      if (this.#fresh.get(sha256)?.key === key) this.#fresh.delete(sha256);
      this.#abandon(key);
    }
    this.entries.discard(objects.map(({ key }) => key));
  }

  /** Marks a key as garbage, and ensures that no later upload gets it. */
  #abandon(key: string): void {
    this.#inherited.delete(key);
    this.#keys.retire(key);
    this.abandoned.add(key);
  }

  /**
   * Returns the key of an object with this content, from the file set or the unused uploads, or
   * undefined.
   */
  #keyOf(sha256: Digest): string | undefined {
    return this.#shipped.keyOf(sha256) ?? this.#fresh.get(sha256)?.key;
  }

  /**
   * Ensures that the bucket has this content, and returns its object. It calls `putAt` only if no
   * object has the content yet, or the bucket has lost that object. A new object is pinned, and
   * queued for an `upload` entry unless it is a chunk.
   */
  async #store(
    content: StoredFile,
    size: number,
    signal: AbortSignal,
    putAt: (key: string) => Promise<void>,
  ): Promise<Uploaded> {
    const { sha256 } = content;
    // The same content may be in progress under another name.
    for (
      let other = this.#underWay.get(sha256);
      other !== undefined;
      other = this.#underWay.get(sha256)
    ) {
      await untilAborted(other, signal);
    }

    const known = this.#keyOf(sha256);
    if (known !== undefined) {
      if (this.lost.has(known)) await putAt(known);
      this.lost.delete(known);
      this.progress.advanceTo(sha256, size);
      if (!this.#fresh.has(sha256)) this.#deps.metrics.tableUploaded(size, true);
      return { sha256, size, key: known };
    }

    const key = this.#keys.keyFor(content);
    this.#putting.add(key);
    const put = putAt(key);
    this.#underWay.set(
      sha256,
      put.catch(() => undefined),
    );
    try {
      await put;
      this.#fresh.set(sha256, { sha256, size, key });
    } catch (error) {
      // The put may have succeeded before the master deleted the file.
      if (hasCode(error, "FileChanged", "FileNotFound")) this.#abandon(key);
      throw error;
    } finally {
      this.#underWay.delete(sha256);
      this.#putting.delete(key);
    }

    if (this.#freshChunks.has(sha256)) this.progress.advanceTo(sha256, size);
    else this.entries.recordUploaded({ sha256, size, key });
    this.#deps.metrics.tableUploaded(size, false);
    return { sha256, size, key };
  }

  /**
   * Verifies RocksDB's checksums in a local table or blob file, and throws `DamageFound` if one is
   * wrong. It warns once about files that it can't verify. Call it after the upload, so that it
   * also finds damage that came in the meantime.
   */
  async #verifyChecksums(
    { file: name, local, checked }: Upload,
    signal: AbortSignal,
  ): Promise<void> {
    if (checked === undefined) return;
    const { fs, logger } = this.#deps;
    const { path, isBlockBased } = checked;
    const { damage, unchecked } = await findTableDamage(fs, local, { name, isBlockBased }, signal);
    if (damage !== undefined) throw new DamageFound({ path, fault: `is damaged: ${damage}` }, true);

    if (unchecked === undefined || this.#hasWarned) return;
    this.#hasWarned = true;
    logger.warn(
      { path },
      `Can't verify ${path} before it goes into the log: ${unchecked}. Damage of such a file before its upload stays unnoticed.`,
    );
  }

  /**
   * Runs `put`, and repeats it with a backoff after transient errors, which it reports as a problem
   * if they persist. Throws `FileChanged` if the file has changed or is gone. It also gives up if
   * the local disk keeps failing.
   */
  async #retry(
    { folder, file }: Pick<Upload, "folder" | "file">,
    signal: AbortSignal,
    put: () => Promise<void>,
  ): Promise<void> {
    const { bucket, clock, random } = this.#deps;
    const onError = (error: unknown, { attempt }: FailedAttempt): void => {
      if (hasCode(error, "SourceChanged") || hasCode(error, "FileNotFound")) {
        throw fileChanged(`${folder}/${file}`, error);
      }
      if (!isKind(error, "transient")) throw error;
      // The round must fail, so that a primary that can't read its disk hands over.
      if (hasCode(error, "FileSystemFailure") && isWorthReporting(error, attempt)) throw error;
      const what = `Can't upload ${folder}/${file} to ${bucket.url}, retrying`;
      if (isWorthReporting(error, attempt)) this.#problems.set("Checkpoint", error, what);
    };
    await retry({ clock, signal, pauseMs: exponentialBackoff(BACKOFF, random), onError }, put);
    this.#problems.clear("Checkpoint");
  }
}

/** Builds the error for a file that changed during its upload. */
function fileChanged(path: string, cause: unknown): MetaMasterError {
  return new MetaMasterError("FileChanged", `${path} changed while it was uploaded.`, {
    cause,
    details: { path },
  });
}
