import { dirname } from "node:path";
import type { FileStat } from "../../base/file-system.ts";
import type { Digest, ReplicatedPath, Operation, PatchOperation } from "../../log/format/entry.ts";
import { databaseOfCurrentFile, type ReplicatedFile } from "../../log/format/file-set.ts";
import { AppendFiles } from "./append-files.ts";
import { placeChunks } from "./chunked-files.ts";
import { Directories } from "./files/directories.ts";
import { FileAccess } from "./files/file-access.ts";
import type { EffectiveEntry } from "./file-set-builder.ts";
import { Staging } from "./staging.ts";
import { bytesToFetch, checkFits, TableFetcher, type FetchRequest } from "./table-fetch.ts";
import { localFilesOf, removeIfPermitted, removeIfUnused } from "./local-files.ts";
import { OwnFiles, type NewFile } from "./own-files.ts";
import { hasIdentity, type FileIdentity } from "./local-state.ts";
import type { ReplicaDeps } from "./replica-deps.ts";

type TableOperation = Extract<Operation, { type: "table" }>;
type DirectoryOperation = Extract<Operation, { type: "directory" }>;
type WriteOperation = Extract<Operation, { type: "write" }>;

/** The identities of a chunked file around a series of patches. */
interface PatchedFile {
  /**
   * The identity before the first patch, or `created` if a patch has created the file. Undefined if
   * another program has changed the file between two patches.
   */
  readonly before: FileIdentity | "created" | undefined;
  readonly after: FileIdentity | undefined;
}

/**
 * Returns the inode, size and modification time of a file, which show later whether it has changed.
 */
export function fileIdentity({ inode, size, modifiedNs }: FileStat): FileIdentity {
  return { inode, size, modifiedNs };
}

/**
 * Applies log entries to the files on the disk, so that they equal the file set.
 *
 * After a crash the member continues from the last saved `state.json`, so no file that this state
 * lists may be lost before the next state is saved. Files are therefore removed only afterwards. A
 * file that takes over a name gets a new inode, and the old inode is kept aside, so that its number
 * is not used again. Existing chunked files are the exception: they change in place, and after a
 * crash their digests show which chunks to repair.
 */
export class DiskFileSet {
  readonly directories: Directories;
  readonly staging: Staging;
  readonly appends: AppendFiles;
  readonly access: FileAccess;
  readonly fetcher: TableFetcher;
  readonly own: OwnFiles;
  readonly #replica: ReplicaDeps;
  /** For each digest, the local path of one table with that content. */
  readonly #byDigest = new Map<Digest, string>();
  /** The digest of each table, by local path. */
  readonly #tables = new Map<string, Digest>();
  /** Files that were written since the last call of `updateIdentities`. */
  readonly #touched = new Set<ReplicatedPath>();
  /**
   * The files to remove after the next saved state. These are local paths, because a file's path in
   * the file set can change: a database's files are extra files until the master has created all of
   * it.
   */
  readonly #removals = new Set<string>();
  /** Files that were removed since the last call of `updateIdentities`. */
  readonly #removed = new Set<ReplicatedPath>();
  /** Files that were patched since the last call of `updateIdentities`. */
  readonly #patched = new Map<ReplicatedPath, PatchedFile>();
  /**
   * Where in the staging folder the new chunked files are while `apply` writes them. After a
   * failure they stay there, so that the next call downloads only the missing chunks.
   */
  readonly #staged = new Map<ReplicatedPath, string>();
  #hasDisplaced = false;
  #unsavedBytes = 0;

  /** `onReceived` is called whenever a download has received bytes. */
  constructor(
    replica: ReplicaDeps,
    files: ReadonlyMap<ReplicatedPath, ReplicatedFile>,
    onReceived?: () => void,
  ) {
    const { fs, layout, folders } = replica;
    this.#replica = replica;
    this.directories = new Directories(fs, [layout.layout.dataDirectory, folders.root]);
    this.access = new FileAccess(fs, replica.logger);
    this.staging = new Staging(fs, folders, this.access);
    this.appends = new AppendFiles(fs, this.directories, this.staging, this.access);
    this.fetcher = new TableFetcher({ ...replica, onReceived }, replica.fetch);
    this.own = new OwnFiles(replica, localFilesOf(layout, { files }));
    for (const [path, file] of files) {
      if (file.kind === "table") this.#addTable(layout.toLocal(path), file.sha256);
    }
  }

  /** Returns the number of bytes written since the last saved state. */
  get unsavedBytes(): number {
    return this.#unsavedBytes;
  }

  /**
   * Returns whether the next state should be saved soon, because a file of the saved state was
   * moved aside or a database was removed.
   */
  get shouldSave(): boolean {
    return this.#hasDisplaced;
  }

  /**
   * Downloads the tables that the operations add and this disk lacks, and reports the progress.
   * Applies nothing. Throws `DiskFull` beforehand if they don't fit.
   */
  async prefetch(operations: readonly Operation[], signal: AbortSignal): Promise<void> {
    const wanted = new Map<Digest, FetchRequest>();
    let total = 0;
    for (const operation of operations) {
      if (
        operation.type !== "table" ||
        wanted.has(operation.sha256) ||
        this.#byDigest.has(operation.sha256)
      ) {
        continue;
      }
      wanted.set(operation.sha256, operation);
      total += operation.size;
    }
    if (wanted.size === 0) return;

    const { dataDirectory } = this.#replica.layout.layout;
    const { freeBytes: free } = await this.#replica.fs.space(dataDirectory);
    if (total > free) {
      checkFits(dataDirectory, {
        needed: await bytesToFetch(this.#replica, wanted.values()),
        free,
      });
    }

    let done = 0;
    await this.fetcher.fetchAll([...wanted.values()], signal, (bytes) => {
      done += bytes;
      this.#replica.progress.report("follow", done, total);
    });
  }

  /**
   * Applies entries that take effect together to the files, and downloads what they need. Files in
   * their way that MetaMaster hasn't written move to quarantine. The changes are durable only after
   * `sync`, and removals wait for `onStateSaved`. If it fails at any point, it can be called again
   * with the same entries.
   */
  async apply(effects: readonly EffectiveEntry[], signal: AbortSignal): Promise<void> {
    const operations = effects.flatMap(({ entry }) => entry.operations);
    const last = lastOperationByFile(operations);
    const isFinal = (operation: Operation): boolean =>
      !("file" in operation) || last.get(operation.file) === operation;
    const finalOperations = operations.filter(isFinal);

    await this.prefetch(finalOperations, signal);
    await this.#takeOwnership(last);

    // Directories come first, so that no file lands in a directory whose permissions are too wide.
    for (const operation of finalOperations) {
      if (operation.type === "directory") await this.#placeDirectory(operation);
    }

    await this.#applyAllPatches(patchesInEffect(operations), signal);

    const currents: WriteOperation[] = [];
    for (const operation of finalOperations) {
      if (operation.type === "table") {
        await this.#placeTable(operation, signal);
      } else if (operation.type === "write" && operation.file.endsWith("/CURRENT")) {
        currents.push(operation);
      } else if (operation.type === "write") {
        await this.#writeSmallFile(operation);
      }
    }

    for (const effect of effects) {
      if (effect.entry.operations.some(({ type }) => type === "append")) {
        await this.#appendAll(await effect.load(signal), last);
      }
    }

    // CURRENT comes after the MANIFEST that it points to.
    for (const current of currents) await this.#writeSmallFile(current);

    this.#scheduleRemovals(last);
    // Ask for an early save, which carries out the removals. A removed database's files must not
    // stay beside those of its replacement, which the same entries may have created.
    if (operations.some(removesDatabase)) this.#hasDisplaced = true;
  }

  /** Makes all changes so far durable. */
  async sync(): Promise<void> {
    await this.appends.sync();
    await this.directories.sync();
  }

  /**
   * Updates `identities` with the files that changed since the last call. An identity says that a
   * file need not be read before a master opens it. So a patched file loses its identity if another
   * program has changed it too, because the patch would hide that change.
   */
  async updateIdentities(identities: Map<ReplicatedPath, FileIdentity>): Promise<void> {
    for (const path of this.#removed) identities.delete(path);
    this.#removed.clear();
    for (const path of this.#touched) {
      const stat = await this.#replica.fs.stat(this.#replica.layout.toLocal(path));
      const patched = this.#patched.get(path);
      if (patched !== undefined && !isOnlyPatched(patched, identities.get(path), stat)) {
        identities.delete(path);
      } else if (stat !== undefined) {
        identities.set(path, fileIdentity(stat));
      }
      this.#patched.delete(path);
      this.#touched.delete(path);
    }
  }

  /**
   * Deletes the files that the applied entries have removed or moved aside, and resets
   * `unsavedBytes`, `shouldSave` and the journal of `OwnFiles`. Foreign files, and directories that
   * still have data, stay. Must be called after a state was saved.
   */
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

  /**
   * Frees a local path by moving whatever is there to the staging folder. Files that MetaMaster
   * hasn't written go to quarantine instead.
   */
  async displace(local: string): Promise<void> {
    await this.directories.ensure(dirname(local));
    await this.own.evacuate(local);
    if ((await this.#replica.fs.stat(local)) !== undefined) {
      await this.staging.displace(this.directories, local);
    } else {
      this.directories.forget(local);
    }
  }

  /** Closes all open files, without syncing them. */
  close(): Promise<void> {
    return this.appends.close();
  }

  /**
   * Records the files that are about to be written or removed as MetaMaster's own, and moves
   * foreign files in their way to quarantine. `last` has the last operation for each file.
   */
  #takeOwnership(last: ReadonlyMap<ReplicatedPath, Operation>): Promise<void> {
    const written: NewFile[] = [];
    const removed: string[] = [];
    for (const [path, operation] of last) {
      const local = this.#replica.layout.toLocal(path);
      if (operation.type === "remove" || operation.type === "directory") removed.push(local);
      else written.push({ local, bytes: operation.type === "write" ? operation.bytes : undefined });
    }
    return this.own.takeOwnership(written, removed);
  }

  /**
   * Creates a directory if necessary, and sets its permissions and owner. Moves anything else at
   * its path aside.
   */
  async #placeDirectory(operation: DirectoryOperation): Promise<void> {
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

  /** Atomically creates or replaces a file whose whole content is in the operation. */
  async #writeSmallFile(operation: WriteOperation): Promise<void> {
    const { file, bytes } = operation;
    const local = await this.#clearPath(file);
    await this.staging.replace(this.directories, local, bytes, operation);
    this.#recordWrite(file, bytes.length);
  }

  /**
   * Puts a table in place, as a hard link to an identical local table or else by a download. If the
   * table is there already, only its permissions and owner are set.
   */
  async #placeTable(operation: TableOperation, signal: AbortSignal): Promise<void> {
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
      const staged = await this.staging.nextPath();
      await this.#replica.fs.link(source, staged);
      await this.#replica.fs.rename(staged, local);
      // The rename leaves the staged name if both names were links to the same file.
      await this.#replica.fs.unlink(staged);
    } else {
      const fetched = await this.fetcher.fetch(operation, signal);
      await this.access.apply(fetched, operation);
      await this.#replica.fs.rename(fetched, local);
      this.#unsavedBytes += size;
    }

    this.directories.markChanged(dirname(local));
    this.#addTable(local, sha256);
  }

  /**
   * Applies the patches in their order. A file that they create is written in the staging folder,
   * and gets its name only when it is whole, because a standby's master may read it at any time.
   */
  async #applyAllPatches(patches: readonly PatchOperation[], signal: AbortSignal): Promise<void> {
    for (const { file, creates } of patches) {
      if (creates && !this.#staged.has(file)) this.#staged.set(file, await this.staging.nextPath());
    }

    // A patch builds on the earlier patches of its file, so those are applied first, one by one.
    const last = lastOperationByFile(patches);
    const isLast = (patch: PatchOperation): boolean => last.get(patch.file) === patch;
    for (const patch of patches) if (!isLast(patch)) await this.#applyPatches([patch], signal);
    await this.#applyPatches(patches.filter(isLast), signal);

    const { fs } = this.#replica;
    for (const [file, staged] of this.#staged) {
      const local = await this.#clearPath(file);
      // The saved state may list an earlier file of this name, whose inode the rename frees.
      this.#hasDisplaced ||= (await fs.stat(local)) !== undefined;
      await this.appends.rename(staged, local);
      this.#staged.delete(file);
      this.#patched.set(file, { before: "created", after: await fs.stat(local) });
    }
  }

  /**
   * Calls `#writePatches`, and records the identities before and after of the files that change in
   * place.
   */
  async #applyPatches(operations: readonly PatchOperation[], signal: AbortSignal): Promise<void> {
    const { fs, layout } = this.#replica;
    const before = new Map<ReplicatedPath, PatchedFile["before"]>();
    for (const { file } of operations) {
      if (this.#staged.has(file)) continue;
      const stat = await fs.stat(layout.toLocal(file));
      const earlier = this.#patched.get(file) ?? { before: stat, after: stat };
      before.set(file, hasIdentity(stat, earlier.after) ? earlier.before : undefined);
    }

    try {
      await this.#writePatches(operations, signal);
    } finally {
      for (const [file, identity] of before) {
        this.#patched.set(file, { before: identity, after: await fs.stat(layout.toLocal(file)) });
      }
    }
  }

  /**
   * Applies changes to chunked files, and sets their sizes, permissions and owners. Each operation
   * must be for a different file, because their chunks are downloaded in parallel.
   */
  async #writePatches(operations: readonly PatchOperation[], signal: AbortSignal): Promise<void> {
    const files = operations.map((operation) => ({
      ...operation,
      local: this.#staged.get(operation.file) ?? this.#replica.layout.toLocal(operation.file),
      chunks: operation.changes.filter((it) => it.replaces).map((it) => [it.index, it] as const),
    }));

    // First write the patches over their old bytes. That way, a growing file has its new bytes
    // before `placeChunks` extends it.
    let written = 0;
    for (const { local, chunkBytes, changes } of files) {
      for (const { index, replaces, patches } of changes) {
        if (replaces) continue;
        for (const { offset, bytes } of patches) {
          await this.appends.write(local, index * chunkBytes + offset, bytes);
          written += bytes.length;
        }
      }
    }

    // Then write the chunks that are replaced as a whole.
    written += await placeChunks(this, files, signal);
    for (const { file, local, ...access } of files) {
      await this.access.apply(local, access);
      this.#touched.add(file);
    }
    this.#unsavedBytes += written;
  }

  /**
   * Moves aside whatever is at a file's path, so that the next write creates the file with a new
   * inode. The saved state may still list a removed file of the same name.
   */
  async #vacatePath(file: ReplicatedPath): Promise<void> {
    const local = await this.#clearPath(file);
    if ((await this.#replica.fs.stat(local)) !== undefined) await this.#displace(file, local);
  }

  /**
   * Writes the append operations of one entry to their files. Skips a file whose last operation,
   * according to `last`, removes or replaces it.
   */
  async #appendAll(
    { operations }: { readonly operations: readonly Operation[] },
    last: ReadonlyMap<ReplicatedPath, Operation>,
  ): Promise<void> {
    for (const operation of operations) {
      if (operation.type !== "append" || last.get(operation.file)?.type !== "append") continue;
      const { file, offset, bytes } = operation;
      const local = this.#replica.layout.toLocal(file);
      if (offset === 0) await this.#vacatePath(file);
      await this.appends.write(local, offset, bytes);
      if (operation.permissions !== undefined) await this.access.apply(local, operation);
      this.#recordWrite(file, bytes.length);
    }
  }

  /**
   * Schedules the removal of each file whose last operation in `last` is `remove`, unless another
   * operation writes the same local path. `onStateSaved` deletes the files.
   */
  #scheduleRemovals(last: ReadonlyMap<ReplicatedPath, Operation>): void {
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
      // A path that ends in "/" is a database's directory, which is removed under its other name as
      // an extra file, or the data directory, which always stays.
      if (!path.endsWith("/")) this.#removals.add(local);
    }
  }

  /**
   * Prepares a path for a new file, and returns the local path. Cancels its pending removal, closes
   * and forgets the old file, and moves aside anything that is not a regular file.
   */
  async #clearPath(path: ReplicatedPath): Promise<string> {
    const local = this.#replica.layout.toLocal(path);
    this.#removals.delete(local);
    this.#forgetTable(local);
    await this.appends.forget(local);
    const stat = await this.#replica.fs.stat(local);
    if (stat !== undefined && stat.kind !== "file") await this.#displace(path, local);
    return local;
  }

  /**
   * Closes the file and moves it aside as `displace` does. Marks it as changed, and sets
   * `shouldSave`.
   */
  async #displace(path: ReplicatedPath, local: string): Promise<void> {
    await this.appends.forget(local);
    await this.displace(local);
    this.#patched.delete(path);
    this.#touched.add(path);
    this.#hasDisplaced = true;
  }

  /** Marks a file as changed for `updateIdentities`, and adds `bytes` to `unsavedBytes`. */
  #recordWrite(path: ReplicatedPath, bytes: number): void {
    this.#touched.add(path);
    this.#unsavedBytes += bytes;
  }

  /**
   * Records the digest of the table at this local path, and makes it the source for hard links to
   * that content. Writes no file.
   */
  #addTable(path: string, sha256: Digest): void {
    this.#tables.set(path, sha256);
    this.#byDigest.set(sha256, path);
  }

  /**
   * Forgets the digest of the table at this local path. Another table with the same content, if
   * there is one, becomes the source for hard links.
   */
  #forgetTable(path: string): void {
    const sha256 = this.#tables.get(path);
    if (sha256 === undefined) return;
    this.#tables.delete(path);
    if (this.#byDigest.get(sha256) !== path) return;
    this.#byDigest.delete(sha256);
    for (const [other, digest] of this.#tables) {
      if (digest === sha256) this.#byDigest.set(sha256, other);
    }
  }
}

/** Returns the last of these operations for each file. */
function lastOperationByFile(operations: readonly Operation[]): Map<ReplicatedPath, Operation> {
  const last = new Map<ReplicatedPath, Operation>();
  for (const operation of operations) {
    if ("file" in operation) last.set(operation.file, operation);
  }
  return last;
}

/**
 * Returns the patches that shape the files after these operations, in order. A patch has no effect
 * if a later operation removes, replaces or creates its file.
 */
function patchesInEffect(operations: readonly Operation[]): PatchOperation[] {
  const byFile = new Map<ReplicatedPath, PatchOperation[]>();
  for (const operation of operations) {
    if (!("file" in operation)) continue;
    if (operation.type !== "patch" || operation.creates) byFile.delete(operation.file);
    if (operation.type !== "patch") continue;
    const earlier = byFile.get(operation.file) ?? [];
    earlier.push(operation);
    byFile.set(operation.file, earlier);
  }
  return [...byFile.values()].flat();
}

/** Returns whether the operation removes the CURRENT file of a database. */
function removesDatabase(operation: Operation): boolean {
  return operation.type === "remove" && databaseOfCurrentFile(operation.file) !== undefined;
}

/** Returns whether only the patches have changed a file since it had the identity `saved`. */
function isOnlyPatched(
  { before, after }: PatchedFile,
  saved: FileIdentity | undefined,
  now: FileIdentity | undefined,
): boolean {
  return (before === "created" || hasIdentity(before, saved)) && hasIdentity(now, after);
}
