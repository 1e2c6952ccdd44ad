import { posix } from "node:path";
import { Mutex } from "../../base/concurrency/mutex.ts";
import { excludedBy } from "../../base/glob.ts";
import { parseFileName } from "../../rocksdb/file-names.ts";
import { isDirectoryBelow } from "./directory-below.ts";
import type { SyncRequest } from "./sync-request.ts";
import { walkFiles, type ReadableFiles } from "./walk-files.ts";

/** Any local user can ask, so each memory is limited. */
const REMEMBERED_MAX = 10_000;
/** There the sidecar retains WALs with hard links. */
const OWN_FOLDER = ".metamaster/";

/** The file that a sync is about. */
export type SyncedFile =
  /** `path` is relative to the data directory, which itself is "". */
  | { readonly place: "Replicated" | "Excluded"; readonly path: string }
  /** `path` is the master's. Not `isCertain`: it may have been renamed during the search. */
  | { readonly place: "Outside"; readonly path: string; readonly isCertain: boolean }
  /** A WAL or MANIFEST that was moved or removed while the master has it open. */
  | { readonly place: "Displaced" }
  /** Any other file that has no name any more. */
  | { readonly place: "Removed" };

export interface SyncedFilesDeps {
  readonly fs: ReadableFiles;
  /** Absolute, without links. */
  readonly dataDirectory: string;
  /** `path` is relative to the data directory. True for a directory that may have such files. */
  readonly isReplicated: (path: string, isDirectory: boolean) => boolean;
}

/** Returns a test for paths in the data directory: is this one replicated, given `exclude`? */
export function replicatedPaths(exclude: readonly string[]): SyncedFilesDeps["isReplicated"] {
  const isExcluded = excludedBy(exclude);
  // A glob such as `**/*.log` doesn't take the WALs from a database.
  return (path, isDirectory) =>
    !isExcluded(
      !isDirectory && parseFileName(posix.basename(path)) ? path.replace(/\/?[^/]*$/, "") : path,
    );
}

/**
 * Whether the file has the name of a WAL or a MANIFEST, the files that RocksDB appends records to.
 */
export function isWalOrManifest(path: string): boolean {
  const type = parseFileName(posix.basename(path))?.type;
  return type === "wal" || type === "manifest";
}

/**
 * Whether the file has the name of one of RocksDB's tables or blob files. Outside a database, such
 * a name may be any file of the master.
 */
export function isTableOrBlob(path: string): boolean {
  const type = parseFileName(posix.basename(path))?.type;
  return type === "table" || type === "blob";
}

/**
 * Finds the file of a sync by its device and inode. The master's path is only a hint where to look
 * first: the master may use a second mount of the volume, a hard link, or a file that was renamed.
 */
export class SyncedFiles {
  readonly #deps: SyncedFilesDeps;
  /** Where a path of the master, and everything below it, is in the data directory. */
  readonly #mounts = new Map<string, string>();
  /** The result of each search, until the path or the links of its file change. */
  readonly #searched = new Map<string, string | undefined>();
  /** Files that were synced as a WAL or MANIFEST. */
  readonly #logs = new Map<string, true>();
  /** The devices of the data directory, from the last complete search. */
  #devices: ReadonlySet<bigint> | undefined;
  readonly #searching = new Mutex();

  constructor(deps: SyncedFilesDeps) {
    this.#deps = deps;
  }

  async identify(request: SyncRequest): Promise<SyncedFile> {
    const file = await this.#find(request);
    const { device, inode, born } = request;
    const identity = `${device} ${inode} ${born}`;
    if (file.place !== "Replicated" || !isWalOrManifest(file.path))
      return this.#logs.has(identity) ? { place: "Displaced" } : file;
    // Inodes are reused at once.
    if (born !== 0n) remember(this.#logs, identity, true);
    return file;
  }

  async #find(request: SyncRequest): Promise<SyncedFile> {
    const { path, device, inode, links, born, isDeleted } = request;
    const hint = this.#hintFor(path);
    // Some sandboxes show each mount as another device, so a name and its inode are enough.
    if (hint !== undefined && (await this.#inodeAt(hint)) === inode) {
      const named = this.#placed(hint, request);
      if (named.place === "Replicated" || request.kind === "Directory" || links === 1) return named;
    }
    const isExcluded = hint !== undefined && this.#placed(hint, request).place !== "Replicated";
    const mayBeInside = this.#devices?.has(device) !== false || hint !== undefined;
    if (isDeleted && mayBeInside && !isExcluded && isWalOrManifest(path))
      return { place: "Displaced" };
    const key = `${device} ${inode} ${born} ${links} ${path}`;
    const known = this.#searched.get(key);
    if (known !== undefined && (await this.#inodeAt(known)) === inode)
      return this.#placed(known, request);
    const isCertain = !mayBeInside || (known === undefined && this.#searched.has(key));
    if (!isCertain && !(isDeleted && links === 0)) {
      const found = await this.#searching.runExclusive(() => this.#search(request));
      // Without a path, nothing shows that a file has moved into the data directory.
      if (found !== undefined || path !== "") remember(this.#searched, key, found);
      if (found !== undefined) return this.#placed(found, request);
    }
    if (isDeleted) return { place: "Removed" };
    return { place: "Outside", path: path === "" ? `inode ${inode}` : path, isCertain };
  }

  #placed(path: string, { kind }: SyncRequest): SyncedFile {
    if (`${path}/`.startsWith(OWN_FOLDER))
      return isWalOrManifest(path) ? { place: "Displaced" } : { place: "Excluded", path };
    const isReplicated = path === "" || this.#deps.isReplicated(path, kind === "Directory");
    return { place: isReplicated ? "Replicated" : "Excluded", path };
  }

  /** Only compares names. */
  #hintFor(path: string): string | undefined {
    const names = path.split("/");
    if (names.includes("..")) return undefined;
    for (let count = names.length; count > 0; count--) {
      const above = names.slice(0, count).join("/");
      const mount = above === this.#deps.dataDirectory ? "" : this.#mounts.get(above);
      if (mount !== undefined) return [mount, ...names.slice(count)].filter(Boolean).join("/");
    }
    return undefined;
  }

  async #inodeAt(path: string): Promise<bigint | undefined> {
    const { fs, dataDirectory } = this.#deps;
    try {
      if (!(await isDirectoryBelow(fs, dataDirectory, path.split("/").slice(0, -1))))
        return undefined;
      return (await fs.stat(`${dataDirectory}/${path}`))?.inode;
    } catch {
      // The search follows.
      return undefined;
    }
  }

  /** Of several names of the file, it prefers one whose sync waits. */
  async #search(request: SyncRequest): Promise<string | undefined> {
    const devices = new Set<bigint>();
    let found: string | undefined;
    for await (const { path, stat } of walkFiles(this.#deps.fs, this.#deps.dataDirectory)) {
      devices.add(stat.device);
      if (stat.device !== request.device || stat.inode !== request.inode) continue;
      const { place } = this.#placed(path, request);
      if (place !== "Excluded" || found === undefined) found = path;
      if (place !== "Replicated") continue;
      if (request.path !== "") this.#learnMount(request.path, path);
      return path;
    }
    this.#devices = devices;
    return found;
  }

  #learnMount(mastersPath: string, path: string): void {
    const [theirs, ours] = [mastersPath.split("/"), path.split("/")];
    while (theirs.length > 1 && theirs.at(-1) === ours.at(-1))
      for (const names of [theirs, ours]) names.pop();
    remember(this.#mounts, theirs.join("/"), ours.join("/"));
  }
}

/** Forgets the entry that was set longest ago. */
function remember<T>(memory: Map<string, T>, key: string, value: T): void {
  memory.delete(key);
  memory.set(key, value);

  if (memory.size > REMEMBERED_MAX) memory.delete(memory.keys().next().value ?? key);
}
