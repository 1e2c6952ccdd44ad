import { DamageFound } from "../source/damage-found.ts";
import { findTableDamage } from "../../disk/table-damage.ts";
import { exponentialBackoff } from "../../../base/concurrency/backoff.ts";
import { retry } from "../../../base/concurrency/retry.ts";
import { MetaMasterError, hasCode, isKind } from "../../../base/errors.ts";
import type { FileStat } from "../../../base/file-system.ts";
import { sha256Hex } from "../../../base/sha256.ts";
import type { Problems } from "../../../base/problems.ts";
import { bytesSource } from "../../../bucket/byte-source.ts";
import { putFile } from "../../../bucket/put-file.ts";
import type { Digest, ImagePath, Operation } from "../../../log/format/entry.ts";
import { identityOf, type FileDigests } from "../../disk/file-digests.ts";
import type { TransferDeps } from "./checkpoint-types.ts";
import type { ShippedImage } from "../source/shipped-image.ts";
import { TableKeys, type StoredFile } from "./table-keys.ts";

const BACKOFF = { minMs: 200, maxMs: 15_000 };

/**
 * A file to upload. `local` is a link, so it stays until it is uploaded.
 */
export interface Upload {
  /** In the key: the database's name, or `_extra`. */
  readonly folder: string;
  readonly file: string;
  readonly local: string;
  readonly stat: FileStat;
  /** Set for a table or blob file, which must pass RocksDB's own checksums. */
  readonly checked?: { readonly path: ImagePath; readonly isBlockBased: boolean };
}

export interface Uploaded {
  readonly sha256: Digest;
  readonly size: number;
  readonly key: string;
}

/**
 * Uploads immutable files, some in parallel, each content at most once: neither what the image
 * refers to nor what this epoch uploaded for an abandoned checkpoint is uploaded again. The key
 * depends on the digest, so each file is read twice, the second time from the page cache.
 */
export class Uploader {
  readonly parallel: number;
  /** Keys of the image that the bucket has lost. */
  lost = new Set<string>();
  /** Keys of chunks that no entry will ever refer to, until a trim names them. */
  readonly abandoned = new Set<string>();
  readonly #deps: TransferDeps;
  readonly #digests: FileDigests;
  readonly #shipped: ShippedImage;
  readonly #keys: TableKeys;
  /** Uploaded by this epoch, and no entry refers to it yet. */
  readonly #fresh = new Map<Digest, string>();
  /** The chunks among `#fresh`. Each has a key that is never used again. */
  readonly #freshChunks = new Set<Digest>();
  #chunks = 0;
  readonly #putting = new Set<string>();
  readonly #underWay = new Map<Digest, Promise<void>>();
  readonly #problems: Problems;
  uploads = 0;
  #hasWarned = false;

  constructor(deps: TransferDeps, digests: FileDigests, shipped: ShippedImage, parallel: number) {
    this.#deps = deps;
    this.#problems = deps.problems.until();
    this.#digests = digests;
    this.#shipped = shipped;
    this.parallel = parallel;
    this.#keys = new TableKeys(deps.writer.epoch, deps.random);
  }

  /** Objects that an entry will refer to soon: the garbage collection must not delete them. */
  pinnedKeys(): readonly string[] {
    return [...this.#putting, ...this.#fresh.values()];
  }

  /** An entry refers to the key. */
  referenced(sha256: Digest, key: string): void {
    if (this.#fresh.get(sha256) !== key) return;
    this.#fresh.delete(sha256);
    if (!this.#freshChunks.delete(sha256)) this.#keys.retire(key);
  }

  /** The extra files are in the log. The other chunks are from plans that were out of date. */
  abandonChunks(): void {
    for (const sha256 of this.#freshChunks) {
      const key = this.#fresh.get(sha256);
      if (key !== undefined) this.abandoned.add(key);
      this.#fresh.delete(sha256);
    }
    this.#freshChunks.clear();
  }

  forgetTrimmed(operations: readonly Operation[]): void {
    for (const operation of operations)
      if (operation.type === "trim") for (const key of operation.keys) this.abandoned.delete(key);
  }

  /**
   * May an entry still refer to it? Not after the image has removed the last file that did.
   */
  valid({ sha256, key }: Uploaded): boolean {
    return this.#fresh.get(sha256) === key || this.#shipped.keyOf(sha256) === key;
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
    let finished = 0;
    let next = 0;
    const failure = new AbortController();
    const both = AbortSignal.any([signal, failure.signal]);
    const work = async (): Promise<void> => {
      for (let upload = uploads[next++]; upload !== undefined; upload = uploads[next++]) {
        const uploaded = await this.#one(upload, both);
        finished += upload.stat.size;
        this.#deps.progress.report("upload", finished, total);
        done(upload, uploaded);
      }
    };
    const workers = Array.from({ length: Math.min(this.parallel, uploads.length) }, work);
    try {
      await Promise.all(workers);
    } catch (error) {
      failure.abort(error);
      await Promise.allSettled(workers);
      throw error;
    }
  }

  /** Uploads a chunk of an extra file. Retries like `all`. */
  chunk(bytes: Uint8Array, signal: AbortSignal): Promise<Uploaded> {
    const content = { folder: "_extra", file: `chunk-${++this.#chunks}`, sha256: sha256Hex(bytes) };
    return this.#store(content, bytes.length, async (key) => {
      await this.#retry(content, signal, () =>
        // A request that was given up may still read its bytes.
        this.#deps.bucket.put(key, bytesSource(bytes.slice()), { signal }),
      );
      if (!this.lost.has(key)) this.#freshChunks.add(content.sha256);
    });
  }

  async #one(upload: Upload, signal: AbortSignal): Promise<Uploaded> {
    const { local: path, stat } = upload;
    const { sha256, size } = await this.#digests.of(path, stat, signal);
    return await this.#store({ ...upload, sha256 }, size, async (key) => {
      await this.#retry(upload, signal, () => putFile(this.#deps, { key, path, size }, signal));
      // Otherwise the object may differ from the digest.
      const after = await this.#deps.fs.stat(path);
      if (after === undefined || identityOf(after) !== identityOf(stat))
        throw fileChanged(path, undefined);
      await this.#check(upload, signal);
    });
  }

  async #store(
    content: StoredFile,
    size: number,
    putAt: (key: string) => Promise<void>,
  ): Promise<Uploaded> {
    const { sha256 } = content;
    // The same content may be in progress under another name.
    for (
      let other = this.#underWay.get(sha256);
      other !== undefined;
      other = this.#underWay.get(sha256)
    )
      await other;
    const known = this.#shipped.keyOf(sha256) ?? this.#fresh.get(sha256);
    if (known !== undefined) {
      if (this.lost.has(known)) await putAt(known);
      this.lost.delete(known);
      this.#deps.metrics.tableUploaded(size, true);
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
      this.#fresh.set(sha256, key);
    } finally {
      this.#underWay.delete(sha256);
      this.#putting.delete(key);
    }
    this.uploads++;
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
    const onError = (error: unknown): void => {
      if (hasCode(error, "SourceChanged") || hasCode(error, "FileNotFound"))
        throw fileChanged(`${folder}/${file}`, error);
      if (!isKind(error, "transient")) throw error;
      const what = `Can't upload ${folder}/${file} to ${bucket.url}, retrying`;
      this.#problems.set("Checkpoint", error, what);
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
