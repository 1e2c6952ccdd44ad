import { dirname } from "node:path";
import type { FileStat } from "../../base/file-system.ts";
import type { Digest, ImagePath, Operation, PatchOperation } from "../../log/format/entry.ts";
import { databaseWith, type ImageFile } from "../../log/format/image-state.ts";
import { AppendFiles } from "./append-files.ts";
import { placeChunks } from "./chunked-files.ts";
import { Directories } from "./files/directories.ts";
import { FileAccess } from "./files/file-access.ts";
import type { EffectiveEntry } from "./image-builder.ts";
import { Staging } from "./staging.ts";
import { bytesToFetch, checkFits, TableFetcher, type FetchRequest } from "./table-fetch.ts";
import { localFilesOf, removeIfPermitted, removeIfUnused } from "./local-files.ts";
import { OwnFiles, type NewFile } from "./own-files.ts";
import type { FileIdentity } from "./local-state.ts";
import type { ReplicaDeps } from "./replica-deps.ts";

type TableOperation = Extract<Operation, { type: "table" }>;
type DirectoryOperation = Extract<Operation, { type: "directory" }>;
type WriteOperation = Extract<Operation, { type: "write" }>;

/** Recognizes the same file later. */
export function fileIdentity({ inode, size, modifiedNs }: FileStat): FileIdentity {
  return { inode, size, modifiedNs };
}

/**
 * Applies log entries to the files on the disk.
 *
 * A crash may bring back the last saved state, so nothing that it names may be lost before the next
 * state is saved. Files are removed only afterwards. A file that takes over a name gets a new
 * inode, and the old inode is kept aside, so that its number is not used again. Chunked files are
 * the exception: they change in place, and after a crash their digests show which chunks to
 * repair.
 */
export class DiskImage {
  readonly directories: Directories;
  readonly staging: Staging;
  readonly appends: AppendFiles;
  readonly access: FileAccess;
  readonly fetcher: TableFetcher;
  readonly own: OwnFiles;
  readonly #replica: ReplicaDeps;
  /** A local path with this content. */
  readonly #byDigest = new Map<Digest, string>();
  /** By local path. */
  readonly #tables = new Map<string, Digest>();
  readonly #touched = new Set<ImagePath>();
  /** Local paths. A database's files are extra files until the master has created all of it. */
  readonly #removals = new Set<string>();
  /** Files that were removed since the last call of `updateIdentities`. */
  readonly #removed = new Set<ImagePath>();
  #hasDisplaced = false;
  #unsavedBytes = 0;

  constructor(replica: ReplicaDeps, files: ReadonlyMap<ImagePath, ImageFile>) {
    const { fs, layout, folders } = replica;
    this.#replica = replica;
    this.directories = new Directories(fs, [layout.layout.dataDirectory, folders.root]);
    this.access = new FileAccess(fs, replica.logger);
    this.staging = new Staging(fs, folders, this.access);
    this.appends = new AppendFiles(fs, this.directories, this.staging, this.access);
    this.fetcher = new TableFetcher(replica, replica.fetch);
    this.own = new OwnFiles(replica, localFilesOf(layout, { files }));
    for (const [path, file] of files)
      if (file.kind === "table") this.#addTable(layout.toLocal(path), file.sha256);
  }

  /** Bytes written since the last saved state. */
  get unsavedBytes(): number {
    return this.#unsavedBytes;
  }

  /**
   * True if a file of the saved state was displaced, or a database removed. The next state should
   * be saved soon.
   */
  get shouldSave(): boolean {
    return this.#hasDisplaced;
  }

  /** Downloads the tables in the operations that this disk doesn't have. Applies nothing. */
  async prefetch(operations: readonly Operation[], signal: AbortSignal): Promise<void> {
    const wanted = new Map<Digest, FetchRequest>();
    let total = 0;
    for (const operation of operations) {
      if (
        operation.type !== "table" ||
        wanted.has(operation.sha256) ||
        this.#byDigest.has(operation.sha256)
      )
        continue;
      wanted.set(operation.sha256, operation);
      total += operation.size;
    }
    if (wanted.size === 0) return;
    const { dataDirectory } = this.#replica.layout.layout;
    const { freeBytes: free } = await this.#replica.fs.space(dataDirectory);
    if (total > free)
      checkFits(dataDirectory, {
        needed: await bytesToFetch(this.#replica, wanted.values()),
        free,
      });
    let done = 0;
    await this.fetcher.fetchAll([...wanted.values()], signal, (bytes) => {
      done += bytes;
      this.#replica.progress.report("follow", done, total);
    });
  }

  /**
   * Applies entries that take effect together. If it fails at any point, it can be called again
   * with the same entries.
   */
  async apply(effects: readonly EffectiveEntry[], signal: AbortSignal): Promise<void> {
    const operations = effects.flatMap(({ entry }) => entry.operations);
    const last = new Map<ImagePath, Operation>();
    for (const operation of operations)
      if ("file" in operation) last.set(operation.file, operation);
    const isFinal = (operation: Operation): boolean =>
      !("file" in operation) || last.get(operation.file) === operation;
    await this.prefetch(operations.filter(isFinal), signal);
    await this.#claim(last);
    const currents: WriteOperation[] = [];
    // Directories come first, so that no file is in one that is too open.
    for (const operation of operations)
      if (operation.type === "directory" && isFinal(operation)) await this.#directory(operation);
    const patches = operations.filter((operation) => operation.type === "patch");
    for (const patch of patches)
      if (!isFinal(patch) && last.get(patch.file)?.type === "patch")
        await this.#patch([patch], signal);
    await this.#patch(patches.filter(isFinal), signal);
    for (const operation of operations.filter(isFinal)) {
      if (operation.type === "table") await this.#table(operation, signal);
      else if (operation.type === "write" && operation.file.endsWith("/CURRENT"))
        currents.push(operation);
      else if (operation.type === "write") await this.#small(operation);
    }
    for (const effect of effects) {
      if (effect.entry.operations.some(({ type }) => type === "append"))
        await this.#appendAll(await effect.load(signal), last);
    }
    // CURRENT comes after the MANIFEST that it names.
    for (const current of currents) await this.#small(current);
    this.#removeAll(last);
    // A removed database's files must not stay beside those of the next one in its place, which
    // the same entries may have created.
    if (operations.some((each) => each.type === "remove" && databaseWith(each.file) !== undefined))
      this.#hasDisplaced = true;
  }

  /** Makes all changes so far durable. */
  async sync(): Promise<void> {
    await this.appends.sync();
    await this.directories.sync();
  }

  /** Updates `identities` with the files that changed since the last call. */
  async updateIdentities(identities: Map<ImagePath, FileIdentity>): Promise<void> {
    for (const path of this.#removed) identities.delete(path);
    this.#removed.clear();
    for (const path of this.#touched) {
      const stat = await this.#replica.fs.stat(this.#replica.layout.toLocal(path));
      if (stat !== undefined) identities.set(path, fileIdentity(stat));
      this.#touched.delete(path);
    }
  }

  /** Must be called after a state was saved. Removes the files that it no longer names. */
  async onStateSaved(): Promise<void> {
    this.#unsavedBytes = 0;
    const { fs } = this.#replica;
    // Directories come after the files in them.
    for (const local of [...this.#removals].toSorted().toReversed()) {
      const stat = await fs.stat(local);
      if (stat !== undefined) await this.directories.ensure(dirname(local));
      if (stat?.kind === "directory") {
        await removeIfUnused(fs, this.own, local);
        this.directories.forget(local);
      } else if (stat !== undefined && !(await this.own.isForeign(local, stat))) {
        await this.appends.forget(local);
        await removeIfPermitted(this.#replica, local);
      }
      this.#removals.delete(local);
    }
    if (this.#hasDisplaced) await this.staging.clear();
    this.#hasDisplaced = false;
    await this.own.reset();
  }

  /** Frees a path for another kind of file. What isn't ours there goes to quarantine. */
  async displace(local: string): Promise<void> {
    await this.directories.ensure(dirname(local));
    await this.own.evacuate(local);
    if ((await this.#replica.fs.stat(local)) !== undefined)
      await this.staging.displace(this.directories, local);
    else this.directories.forget(local);
  }

  close(): Promise<void> {
    return this.appends.close();
  }

  /** `last`: the last operation for each file of a group. */
  #claim(last: ReadonlyMap<ImagePath, Operation>): Promise<void> {
    const written: NewFile[] = [];
    const removed: string[] = [];
    for (const [path, operation] of last) {
      const local = this.#replica.layout.toLocal(path);
      if (operation.type === "remove" || operation.type === "directory") removed.push(local);
      else written.push({ local, bytes: operation.type === "write" ? operation.bytes : undefined });
    }
    return this.own.claim(written, removed);
  }

  async #directory(operation: DirectoryOperation): Promise<void> {
    const path = operation.file;
    const local = this.#replica.layout.toLocal(path);
    this.#removals.delete(local);
    this.#forgetTable(local);
    const stat = await this.#replica.fs.stat(local);
    if (stat !== undefined && stat.kind !== "directory") await this.#displace(path, local);
    await this.directories.ensure(local);
    await this.access.apply(local, operation);
    this.#touched.add(path);
  }

  async #small(operation: WriteOperation): Promise<void> {
    const { file, bytes } = operation;
    const local = await this.#clearPath(file);
    await this.staging.replace(this.directories, local, bytes, operation);
    this.#changed(file, bytes.length);
  }

  async #table(operation: TableOperation, signal: AbortSignal): Promise<void> {
    const { file, sha256, size } = operation;
    const local = this.#replica.layout.toLocal(file);
    this.#touched.add(file);
    if (this.#tables.get(local) === sha256) return await this.access.apply(local, operation);
    await this.#clearPath(file);
    await this.directories.ensure(dirname(local));
    const source = this.#byDigest.get(sha256);
    const stat = source === undefined ? undefined : await this.#replica.fs.stat(source);
    if (source !== undefined && stat?.size === size && this.access.matches(stat, operation)) {
      // Tables never change, so a second name can be a hard link.
      const staged = await this.staging.name();
      await this.#replica.fs.link(source, staged);
      await this.#replica.fs.rename(staged, local);
      await this.#replica.fs.unlink(staged);
    } else {
      const fetched = await this.fetcher.fetch(operation, signal);
      await this.access.apply(fetched, operation);
      await this.#replica.fs.rename(fetched, local);
      this.#unsavedBytes += size;
    }
    this.directories.changed(dirname(local));
    this.#addTable(local, sha256);
  }

  /** Each operation is for another file. Their chunks are downloaded in parallel. */
  async #patch(operations: readonly PatchOperation[], signal: AbortSignal): Promise<void> {
    for (const { file, creates } of operations) if (creates) await this.#create(file);
    const files = operations.map((operation) => ({
      ...operation,
      local: this.#replica.layout.toLocal(operation.file),
      chunks: operation.changes.filter((it) => it.replaces).map((it) => [it.index, it] as const),
    }));
    let written = await placeChunks(this, files, signal);
    for (const { file, local, chunkBytes, changes, ...access } of files) {
      for (const { index, replaces, patches } of changes) {
        for (const { offset, bytes } of replaces ? [] : patches) {
          await this.appends.write(local, index * chunkBytes + offset, bytes);
          written += bytes.length;
        }
      }
      await this.access.apply(local, access);
      this.#touched.add(file);
    }
    this.#unsavedBytes += written;
  }

  /** Always a new inode: the saved state may still name a removed file of the same name. */
  async #create(file: ImagePath): Promise<void> {
    const local = await this.#clearPath(file);
    if ((await this.#replica.fs.stat(local)) !== undefined) await this.#displace(file, local);
  }

  async #appendAll(
    { operations }: { readonly operations: readonly Operation[] },
    last: ReadonlyMap<ImagePath, Operation>,
  ): Promise<void> {
    for (const operation of operations) {
      if (operation.type !== "append" || last.get(operation.file)?.type !== "append") continue;
      const { file, offset, bytes } = operation;
      const local = this.#replica.layout.toLocal(file);
      if (offset === 0) await this.#create(file);
      await this.appends.write(local, offset, bytes);
      if (operation.permissions !== undefined) await this.access.apply(local, operation);
      this.#changed(file, bytes.length);
    }
  }

  /** `last`: the last operation for each file of a group. */
  #removeAll(last: ReadonlyMap<ImagePath, Operation>): void {
    const { layout } = this.#replica;
    const removed = [...last].flatMap(([path, { type }]) => (type === "remove" ? [path] : []));
    if (removed.length === 0) return;
    const written = new Set(
      [...last].flatMap(([path, { type }]) => (type === "remove" ? [] : [layout.toLocal(path)])),
    );
    for (const path of removed) {
      this.#touched.delete(path);
      this.#removed.add(path);
      const local = layout.toLocal(path);
      if (written.has(local)) continue;
      this.#forgetTable(local);
      // A directory is removed under its name as an extra file, and the data directory never.
      if (!path.endsWith("/")) this.#removals.add(local);
    }
  }

  /**
   * The path for a new file. Moves a directory or link aside that is in its place, and closes a
   * growing file that it replaces.
   */
  async #clearPath(path: ImagePath): Promise<string> {
    const local = this.#replica.layout.toLocal(path);
    this.#removals.delete(local);
    this.#forgetTable(local);
    await this.appends.forget(local);
    const stat = await this.#replica.fs.stat(local);
    if (stat !== undefined && stat.kind !== "file") await this.#displace(path, local);
    return local;
  }

  async #displace(path: ImagePath, local: string): Promise<void> {
    await this.appends.forget(local);
    await this.displace(local);
    this.#touched.add(path);
    this.#hasDisplaced = true;
  }

  #changed(path: ImagePath, bytes: number): void {
    this.#touched.add(path);
    this.#unsavedBytes += bytes;
  }

  #addTable(path: string, sha256: Digest): void {
    this.#tables.set(path, sha256);
    this.#byDigest.set(sha256, path);
  }

  #forgetTable(path: string): void {
    const sha256 = this.#tables.get(path);
    if (sha256 === undefined) return;
    this.#tables.delete(path);
    if (this.#byDigest.get(sha256) !== path) return;
    this.#byDigest.delete(sha256);
    for (const [other, digest] of this.#tables)
      if (digest === sha256) this.#byDigest.set(sha256, other);
  }
}
