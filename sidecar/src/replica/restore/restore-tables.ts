import { dirname } from "node:path";
import { eachParallel } from "../../base/concurrency/each-parallel.ts";
import type { Digest, ReplicatedPath } from "../../log/format/entry.ts";
import type { FileSet, TableFile } from "../../log/format/file-set.ts";
import type { DiskFileSet } from "../disk/disk-file-set.ts";
import { fileIdentity } from "../disk/disk-file-set.ts";
import type { FileDigests } from "../disk/file-digests.ts";
import {
  identityKey,
  digestsByIdentity,
  type FileIdentity,
  type LocalState,
} from "../disk/local-state.ts";
import type { ReplicaDeps } from "../disk/replica-deps.ts";
import { syncFile } from "../disk/files/copy-file.ts";

/**
 * The files of the saved local state. A file's content is known without reading it if the file
 * still has its saved identity.
 */
export type KnownFiles = Pick<LocalState, "fileSet" | "identities">;

type Tables = (readonly [ReplicatedPath, TableFile])[];

/**
 * Progress is saved after so many downloaded bytes. An interrupted restore continues from there.
 */
const SAVE_BYTES = 1024 ** 3;

/**
 * Puts the tables of a file set in place. Tables that the disk already has are kept or linked, the
 * others are downloaded.
 */
export class TableRestore {
  readonly #replica: ReplicaDeps;
  readonly #disk: DiskFileSet;
  readonly #digests: FileDigests;
  readonly #known: KnownFiles;
  readonly #knownDigests: ReadonlyMap<string, Digest>;
  /** For each digest, a local file with that content, to which other tables can be linked. */
  readonly sources = new Map<Digest, string>();
  /** The tables that are in place with the right content. */
  readonly placed = new Map<ReplicatedPath, FileIdentity>();
  fetchedBytes = 0;
  reusedBytes = 0;
  #savedBytes = 0;

  constructor(replica: ReplicaDeps, disk: DiskFileSet, digests: FileDigests, known: KnownFiles) {
    this.#replica = replica;
    this.#disk = disk;
    this.#digests = digests;
    this.#known = known;
    this.#knownDigests = digestsByIdentity(known);
  }

  /**
   * Downloads or links the `missing` tables into place, several at once, and reports the progress.
   * After each `SAVE_BYTES` of downloads it makes the tables in `placed` durable and calls `save`.
   */
  async run(missing: Tables, signal: AbortSignal, save: () => Promise<void>): Promise<void> {
    const wanted = new Map<Digest, Tables>();
    let total = 0;
    for (const each of missing) {
      const [, table] = each;
      const same = wanted.get(table.sha256);
      if (same === undefined) total += table.size;
      wanted.set(table.sha256, [...(same ?? []), each]);
    }

    let done = 0;
    const count = (bytes: number): void => {
      done += bytes;
      this.#replica.progress.report("tables", done, total);
    };

    // The largest first, so that only small ones are left at the end.
    const order = [...wanted.values()].toSorted(
      (left, right) => (right[0]?.[1].size ?? 0) - (left[0]?.[1].size ?? 0),
    );
    await eachParallel(order, this.#replica.fetch.parallelFiles, signal, async (same, inner) => {
      for (const [path, table] of same) await this.#place(path, table, inner, count);
      if (this.fetchedBytes - this.#savedBytes < SAVE_BYTES) return;
      this.#savedBytes = this.fetchedBytes;
      await this.#disk.directories.sync();
      await save();
    });
  }

  /**
   * Finds the file set's tables that are already in place, records them in `placed` and `sources`,
   * and returns the others. A file that the saved state doesn't vouch for is hashed, and synced if
   * it matches.
   */
  async reuse(fileSet: Pick<FileSet, "files">, signal: AbortSignal): Promise<Tables> {
    const { fs, layout, progress } = this.#replica;
    await this.#indexKnown();
    const tables = [...fileSet.files].filter(
      (each): each is [ReplicatedPath, TableFile] => each[1].kind === "table",
    );

    const missing: Tables = [];
    let checked = 0;
    for (const [path, table] of tables) {
      const local = layout.toLocal(path);
      const stat = await fs.stat(local);
      progress.report("compare", ++checked, tables.length);
      if (
        stat?.kind !== "file" ||
        stat.size !== table.size ||
        // Another name of the file may need other permissions.
        (stat.links > 1 && !this.#disk.access.matches(stat, table))
      ) {
        missing.push([path, table]);
        continue;
      }

      const known = this.#knownDigests.get(identityKey(stat)) === table.sha256;
      const sha256 = known
        ? table.sha256
        : (await this.#digests.digestOf(local, stat, signal)).sha256;
      if (sha256 !== table.sha256) {
        missing.push([path, table]);
        continue;
      }

      // Another process may have written it without a sync.
      if (!known) await syncFile(fs, local);
      this.sources.set(sha256, local);
      this.placed.set(path, fileIdentity(stat));
      this.reusedBytes += table.size;
    }

    // Forget the sources that will be overwritten. Another table of the same size could take the
    // place of one before it is linked.
    const replaced = new Set(missing.map(([path]) => layout.toLocal(path)));
    for (const [sha256, local] of this.sources) {
      if (replaced.has(local)) this.sources.delete(sha256);
    }
    return missing;
  }

  /**
   * Adds the unchanged tables of the saved state to `sources`, so that they can be reused under any
   * name.
   */
  async #indexKnown(): Promise<void> {
    const { fs, layout } = this.#replica;
    for (const [path, file] of this.#known.fileSet.files) {
      if (file.kind !== "table") continue;
      const local = layout.toLocal(path);
      const stat = await fs.stat(local);
      if (stat?.kind === "file" && this.#knownDigests.get(identityKey(stat)) === file.sha256) {
        this.sources.set(file.sha256, local);
      }
    }
  }

  /**
   * Puts one table at its path, replacing what is there, and records it in `placed` and `sources`.
   * Hard-links a local file with the same content and permissions if there is one, and otherwise
   * downloads the table. `count` receives the progress in bytes.
   */
  async #place(
    path: ReplicatedPath,
    table: TableFile,
    signal: AbortSignal,
    count: (bytes: number) => void,
  ): Promise<void> {
    const { fs, layout } = this.#replica;
    const local = layout.toLocal(path);
    const there = await fs.stat(local);
    if (there !== undefined && there.kind !== "file") await this.#disk.displace(local);
    await this.#disk.directories.ensure(dirname(local));

    const source = this.sources.get(table.sha256);
    const stat = source === undefined ? undefined : await fs.stat(source);
    if (
      source !== undefined &&
      stat?.size === table.size &&
      this.#disk.access.matches(stat, table)
    ) {
      const staged = await this.#disk.staging.nextPath();
      await fs.link(source, staged);
      await fs.rename(staged, local);
      await fs.unlink(staged);
      this.reusedBytes += table.size;
      count(table.size);
    } else {
      const fetched = await this.#disk.fetcher.fetch(table, signal, count);
      await this.#disk.access.apply(fetched, table);
      await fs.rename(fetched, local);
      this.fetchedBytes += table.size;
    }

    this.#disk.directories.markChanged(dirname(local));
    this.sources.set(table.sha256, local);
    const placed = await fs.stat(local);
    if (placed !== undefined) this.placed.set(path, fileIdentity(placed));
  }
}
