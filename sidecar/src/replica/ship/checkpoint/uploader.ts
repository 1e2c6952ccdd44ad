import { DamageFound } from "../source/damage-found.ts";
import { findTableDamage } from "../../disk/table-damage.ts";
import { exponentialBackoff } from "../../../base/concurrency/backoff.ts";
import { isLasting, retry, type FailedAttempt } from "../../../base/concurrency/retry.ts";
import { untilAborted } from "../../../base/concurrency/scope.ts";
import { MetaMasterError, hasCode, isKind } from "../../../base/errors.ts";
import type { FileStat } from "../../../base/file-system.ts";
import { sha256Hex } from "../../../base/sha256.ts";
import type { Problems } from "../../../base/problems.ts";
import { bytesSource } from "../../../bucket/byte-source.ts";
import { putFile } from "../../../bucket/put-file.ts";
import type { Digest, ImagePath, Operation, StoredPart } from "../../../log/format/entry.ts";
import type { ImageState } from "../../../log/format/image-state.ts";
import { identityOf, FileDigests } from "../../disk/file-digests.ts";
import { AwaitedFiles } from "./awaited-files.ts";
import type { TransferDeps } from "./checkpoint-types.ts";
import type { ShippedImage } from "../source/shipped-image.ts";
import { TableKeys, type StoredFile } from "./table-keys.ts";
import { UploadEntries } from "./upload-entries.ts";
import { UploadProgress } from "./upload-progress.ts";
import { identityKey, digestsByIdentity, type Identities } from "../../disk/local-state.ts";
import { syncFile } from "../../disk/files/copy-file.ts";

const BACKOFF = { minMs: 200, maxMs: 15_000 };

/** A file to upload. For a checkpoint `local` is a link, so it stays until it is uploaded. */
export interface Upload {
  /** In the key: the database's name, or `_extra`. */
  readonly folder: string;
  readonly file: string;
  readonly local: string;
  readonly stat: FileStat;
  /** Set for a table or blob file, which must pass RocksDB's own checksums. */
  readonly checked?: { readonly path: ImagePath; readonly isBlockBased: boolean };
}

export type Uploaded = StoredPart;

export interface UploaderConfig {
  readonly parallel: number;
  readonly backlogBytesMax: number;
}

export interface UploaderDeps extends TransferDeps {
  /** At this epoch's claim. */
  readonly image: ImageState;
  readonly identities: Identities;
  readonly shipped: ShippedImage;
  /** Aborts when the epoch ends. */
  readonly signal: AbortSignal;
}

/**
 * Uploads immutable files, some in parallel, each content at most once: neither what the image
 * refers to nor what is uploaded and not used yet is uploaded again. The key depends on the digest,
 * so each file is read twice, the second time from the page cache.
 */
export class Uploader {
  readonly parallel: number;
  readonly entries: UploadEntries;
  readonly progress: UploadProgress;
  readonly awaited: AwaitedFiles;
  /** The objects of the checkpoints in progress. */
  readonly planned = new Set<ReadonlyMap<unknown, Uploaded>>();
  /** What `all` uploads now. */
  running: { doneBytes: number; totalBytes: number } | undefined;
  /** Keys of the image that the bucket has lost. */
  lost = new Set<string>();
  /** Keys that no entry will ever refer to, until a trim names them. */
  readonly abandoned = new Set<string>();
  readonly #deps: TransferDeps;
  readonly #digests: FileDigests;
  /** The tables that this disk had at the claim, by `identityKey`. */
  readonly #atClaim: ReadonlyMap<string, Digest>;
  readonly #shipped: ShippedImage;
  readonly #keys: TableKeys;
  /** Uploaded, and no file uses it yet. */
  readonly #fresh = new Map<Digest, Uploaded>();
  /** The keys among `#fresh` that an earlier epoch has uploaded, until they are found. */
  readonly #inherited = new Set<string>();
  /** Uploads of earlier epochs with the same content as one of `#fresh`. */
  readonly #twins: Uploaded[] = [];
  /** The chunks among `#fresh`. Each has a key that is never used again. */
  readonly #freshChunks = new Set<Digest>();
  /** All that `chunk` has returned since `abandonChunks`. One may be an uploaded table. */
  readonly #plannedChunks = new Set<Digest>();
  #chunks = 0;
  readonly #putting = new Set<string>();
  readonly #underWay = new Map<Digest, Promise<void>>();
  readonly #problems: Problems;
  #hasWarned = false;

  constructor({ parallel, backlogBytesMax }: UploaderConfig, deps: UploaderDeps) {
    this.#deps = deps;
    this.#problems = deps.problems.until();
    this.#digests = new FileDigests(deps.fs);
    this.#shipped = deps.shipped;
    this.parallel = parallel;
    this.entries = new UploadEntries(deps.writer, backlogBytesMax, deps.signal);
    this.progress = new UploadProgress(deps.clock);
    this.awaited = new AwaitedFiles(deps.clock);
    this.#keys = new TableKeys(deps.writer.epoch, deps.random);
    this.#atClaim = digestsByIdentity(deps);
    for (const { key, size, sha256 } of deps.image.uploads.values()) {
      const twin = this.#fresh.get(sha256);
      if (twin !== undefined) this.#twins.push(twin);
      this.#fresh.set(sha256, { key, size, sha256 });
      this.#inherited.add(key);
    }
  }

  /** Objects that an entry will refer to soon: the garbage collection must not delete them. */
  pinnedKeys(): readonly string[] {
    return [...this.#putting, ...[...this.#fresh.values()].map(({ key }) => key)];
  }

  /** An entry refers to the key. */
  referenced(sha256: Digest, key: string): void {
    if (this.#fresh.get(sha256)?.key !== key) return;
    this.#fresh.delete(sha256);
    this.entries.used(key);
    if (!this.#freshChunks.delete(sha256)) this.#keys.retire(key);
  }

  /** The extra files are in the log. The other chunks are from plans that were out of date. */
  abandonChunks(): void {
    for (const sha256 of this.#freshChunks) {
      const key = this.#fresh.get(sha256)?.key;
      if (key !== undefined) this.abandoned.add(key);
      this.#fresh.delete(sha256);
    }
    this.#freshChunks.clear();
    this.#plannedChunks.clear();
  }

  /** Undefined if the file would have to be read. */
  digestOf(stat: FileStat): Digest | undefined {
    return this.#digests.known(stat) ?? this.#atClaim.get(identityKey(stat));
  }

  /** Is this file known to be in the bucket? */
  has(stat: FileStat): boolean {
    const sha256 = this.digestOf(stat);
    return sha256 !== undefined && this.#keyOf(sha256) !== undefined;
  }

  /** Gives up the uploads that belong neither to a checkpoint nor to one of these files. */
  keepOnly(files: readonly FileStat[]): void {
    const kept = new Set<Digest | number>([...this.#plannedChunks, ...this.#freshChunks]);
    // A file that was not read yet may be any upload of its size.
    for (const stat of files) kept.add(this.#digests.known(stat) ?? stat.size);
    for (const plan of this.planned) for (const { sha256 } of plan.values()) kept.add(sha256);
    const isUnused = ({ sha256, size }: Uploaded): boolean => !kept.has(sha256) && !kept.has(size);
    this.#discard([...this.#twins.splice(0), ...[...this.#fresh.values()].filter(isUnused)]);
  }

  forgetTrimmed(operations: readonly Operation[]): void {
    for (const operation of operations)
      if (operation.type === "trim") for (const key of operation.keys) this.abandoned.delete(key);
  }

  /**
   * May an entry still refer to it? Not after the image has removed the last file that did.
   */
  valid({ sha256, key }: Uploaded): boolean {
    return this.#fresh.get(sha256)?.key === key || this.#shipped.keyOf(sha256) === key;
  }

  /**
   * Uploads all files and calls `done` for each. Retries transient errors until `signal` aborts.
   * Throws `FileChanged` and `FileNotFound` if a new cut is needed, and all errors that are not
   * transient.
   */
  async all(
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
        const uploaded = await this.one(upload, both);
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

  /** Uploads a chunk of an extra file. Retries like `all`. */
  chunk(bytes: Uint8Array, signal: AbortSignal): Promise<Uploaded> {
    const content = { folder: "_extra", file: `chunk-${++this.#chunks}`, sha256: sha256Hex(bytes) };
    this.#plannedChunks.add(content.sha256);
    return this.#store(content, bytes.length, signal, async (key) => {
      await this.#retry(content, signal, () =>
        // A request that was given up may still read its bytes.
        this.#deps.bucket.put(key, bytesSource(bytes.slice()), { signal }),
      );
      if (!this.lost.has(key)) this.#freshChunks.add(content.sha256);
    });
  }

  /** Retries and throws like `all`. */
  async one(upload: Upload, signal: AbortSignal): Promise<Uploaded> {
    const { local: path, stat } = upload;
    const known = this.digestOf(stat);
    // Its identity must hold after a power failure. RocksDB syncs its own tables, but not a copy.
    if (known === undefined && upload.checked === undefined) await syncFile(this.#deps.fs, path);
    // An upload needs a digest of this epoch, because the file may have been damaged since.
    const { sha256, size } =
      known !== undefined && this.has(stat) && this.lost.size === 0
        ? { sha256: known, size: stat.size }
        : await this.#digests.of(path, stat, signal);
    await this.#findInherited(upload, sha256, signal);
    return await this.#store({ ...upload, sha256 }, size, signal, async (key) => {
      await this.#retry(upload, signal, () =>
        this.progress.during(sha256, (onRead) =>
          putFile(this.#deps, { key, path, size, onRead }, signal),
        ),
      );
      // Otherwise the object may differ from the digest.
      const after = await this.#deps.fs.stat(path);
      if (after === undefined || identityOf(after) !== identityOf(stat))
        throw fileChanged(path, undefined);
      await this.#check(upload, signal);
    });
  }

  /** No check has covered such an object, and the earlier epoch may be long ago. */
  async #findInherited(upload: Upload, sha256: Digest, signal: AbortSignal): Promise<void> {
    const object = this.#fresh.get(sha256);
    if (object === undefined || !this.#inherited.has(object.key)) return;
    await this.#retry(upload, signal, async () => {
      const size = await this.#deps.bucket.head(object.key, { signal });
      // Another caller may have come first.
      if (this.#inherited.delete(object.key) && size !== object.size) this.#discard([object]);
    });
  }

  #discard(objects: readonly Uploaded[]): void {
    for (const { sha256, key } of objects) {
      if (this.#fresh.get(sha256)?.key === key) this.#fresh.delete(sha256);
      this.#abandon(key);
    }
    this.entries.discard(objects.map(({ key }) => key));
  }

  #abandon(key: string): void {
    this.#inherited.delete(key);
    this.#keys.retire(key);
    this.abandoned.add(key);
  }

  #keyOf(sha256: Digest): string | undefined {
    return this.#shipped.keyOf(sha256) ?? this.#fresh.get(sha256)?.key;
  }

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
    )
      await untilAborted(other, signal);
    const known = this.#keyOf(sha256);
    if (known !== undefined) {
      if (this.lost.has(known)) await putAt(known);
      this.lost.delete(known);
      this.progress.reached(sha256, size);
      if (!this.#fresh.has(sha256)) this.#deps.metrics.tableUploaded(size, true);
      return { sha256, size, key: known };
    }
    const key = this.#keys.of(content);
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
    if (this.#freshChunks.has(sha256)) this.progress.reached(sha256, size);
    else this.entries.uploaded({ sha256, size, key });
    this.#deps.metrics.tableUploaded(size, false);
    return { sha256, size, key };
  }

  /** After the upload, so that it also finds damage that came in the meantime. */
  async #check({ file: name, local, checked }: Upload, signal: AbortSignal): Promise<void> {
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

  async #retry(
    { folder, file }: Pick<Upload, "folder" | "file">,
    signal: AbortSignal,
    put: () => Promise<void>,
  ): Promise<void> {
    const { bucket, clock, random } = this.#deps;
    const onError = (error: unknown, { attempt }: FailedAttempt): void => {
      if (hasCode(error, "SourceChanged") || hasCode(error, "FileNotFound"))
        throw fileChanged(`${folder}/${file}`, error);
      if (!isKind(error, "transient")) throw error;
      // The round must fail, so that a primary that can't read its disk hands over.
      if (hasCode(error, "FileSystemFailure") && isLasting(error, attempt)) throw error;
      const what = `Can't upload ${folder}/${file} to ${bucket.url}, retrying`;
      if (isLasting(error, attempt)) this.#problems.set("Checkpoint", error, what);
    };
    await retry({ clock, signal, pauseMs: exponentialBackoff(BACKOFF, random), onError }, put);
    this.#problems.clear("Checkpoint");
  }
}

function fileChanged(path: string, cause: unknown): MetaMasterError {
  return new MetaMasterError("FileChanged", `${path} changed while it was uploaded.`, {
    cause,
    details: { path },
  });
}
