import { posix } from "node:path";
import { Mutex } from "../../base/concurrency/mutex.ts";
import { excludedBy } from "../../base/glob.ts";
import { parseFileName } from "../../rocksdb/file-names.ts";
import { isDirectoryBelow } from "./directory-below.ts";
import type { SyncRequest } from "./sync-request.ts";
import { walkFiles, type ReadableFiles } from "./walk-files.ts";

/** The limit on the entries of each cache, because any local user can report syncs. */
const REMEMBERED_MAX = 10_000;
/** The sidecar's folder in the data directory, where it retains WALs as hard links. */
const OWN_FOLDER = ".metamaster/";

/** The file that a sync is about. */
export type SyncedFile =
  /** `path` is relative to the data directory, which itself is "". */
  | { readonly place: "Replicated" | "Excluded"; readonly path: string }
  /**
   * `path` is as the master sees it. If `isCertain` is false, the file may be inside after all,
   * because the search misses a file that is renamed meanwhile.
   */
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
  return (path, isDirectory) => {
    // RocksDB's files follow their directory, so that a glob such as `**/*.log` excludes no WAL.
    const isOfRocksDb = !isDirectory && parseFileName(posix.basename(path)) !== undefined;
    return !isExcluded(isOfRocksDb ? path.replace(/\/?[^/]*$/, "") : path);
  };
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
  readonly #walsAndManifests = new Map<string, true>();
  /** The devices of the data directory, from the last complete search. */
  #devices: ReadonlySet<bigint> | undefined;
  readonly #searching = new Mutex();

  constructor(deps: SyncedFilesDeps) {
    this.#deps = deps;
  }

  /**
   * Finds out where the file of a sync is, and whether it is replicated. May search the whole data
   * directory. Remembers WALs and MANIFESTs, to report them as `Displaced` if they later move
   * away.
   */
  async identify(request: SyncRequest): Promise<SyncedFile> {
    const file = await this.#find(request);
    const { device, inode, born } = request;
    const identity = `${device} ${inode} ${born}`;
    if (file.place !== "Replicated" || !isWalOrManifest(file.path)) {
      return this.#walsAndManifests.has(identity) ? { place: "Displaced" } : file;
    }

    // Without a creation time the identity is ambiguous, because inodes are reused at once.
    if (born !== 0n) remember(this.#walsAndManifests, identity, true);
    return file;
  }

  /**
   * Locates the file of a sync: first by the master's path, and then by its inode. A deleted WAL or
   * MANIFEST that may have been replicated is `Displaced`, without a search.
   */
  async #find(request: SyncRequest): Promise<SyncedFile> {
    const { path, device, inode, links, isDeleted } = request;
    const hint = this.#hintFor(path);
    // Some sandboxes show each mount as another device, so a name and its inode are enough.
    if (hint !== undefined && (await this.#inodeAt(hint)) === inode) {
      const named = this.#classify(hint, request);
      if (named.place === "Replicated" || request.kind === "Directory" || links === 1) return named;
    }

    const isExcluded = hint !== undefined && this.#classify(hint, request).place !== "Replicated";
    const mayBeInside = this.#devices?.has(device) !== false || hint !== undefined;
    if (isDeleted && mayBeInside && !isExcluded && isWalOrManifest(path)) {
      return { place: "Displaced" };
    }
    return await this.#findByInode(request, mayBeInside);
  }

  /**
   * Locates a file from the cached result of an earlier search, or else searches the data directory
   * and caches the result. It doesn't search if `mayBeInside` is false, or the file has no name
   * left.
   */
  async #findByInode(request: SyncRequest, mayBeInside: boolean): Promise<SyncedFile> {
    const { path, device, inode, links, born, isDeleted } = request;
    const key = `${device} ${inode} ${born} ${links} ${path}`;
    const known = this.#searched.get(key);
    if (known !== undefined && (await this.#inodeAt(known)) === inode) {
      return this.#classify(known, request);
    }

    const isCertain = !mayBeInside || (known === undefined && this.#searched.has(key));
    if (!isCertain && !(isDeleted && links === 0)) {
      const found = await this.#searching.runExclusive(() => this.#search(request));
      // Without a path, nothing shows that a file has moved into the data directory.
      if (found !== undefined || path !== "") remember(this.#searched, key, found);
      if (found !== undefined) return this.#classify(found, request);
    }

    if (isDeleted) return { place: "Removed" };
    return { place: "Outside", path: path === "" ? `inode ${inode}` : path, isCertain };
  }

  /**
   * Classifies a path in the data directory as `Replicated` or `Excluded`. A WAL or MANIFEST in the
   * sidecar's own folder is `Displaced`.
   */
  #classify(path: string, { kind }: SyncRequest): SyncedFile {
    if (`${path}/`.startsWith(OWN_FOLDER)) {
      return isWalOrManifest(path) ? { place: "Displaced" } : { place: "Excluded", path };
    }
    const isReplicated = path === "" || this.#deps.isReplicated(path, kind === "Directory");
    return { place: isReplicated ? "Replicated" : "Excluded", path };
  }

  /**
   * Translates a path of the master into one relative to the data directory, without any I/O.
   * Returns undefined if it contains `..`, or is below neither the data directory nor a known
   * mount.
   */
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

  /**
   * Returns the inode at a path in the data directory. Returns undefined if the path is missing or
   * unreadable, or leads through a symbolic link.
   */
  async #inodeAt(path: string): Promise<bigint | undefined> {
    const { fs, dataDirectory } = this.#deps;
    try {
      if (!(await isDirectoryBelow(fs, dataDirectory, path.split("/").slice(0, -1)))) {
        return undefined;
      }
      return (await fs.stat(`${dataDirectory}/${path}`))?.inode;
    } catch {
      // The caller falls back to a search.
      return undefined;
    }
  }

  /**
   * Walks the data directory for the file's inode, and returns its relative path, or undefined. Of
   * several hard links it prefers one that is not excluded. Records the mount or the devices that
   * it finds.
   */
  async #search(request: SyncRequest): Promise<string | undefined> {
    const devices = new Set<bigint>();
    let found: string | undefined;
    for await (const { path, stat } of walkFiles(this.#deps.fs, this.#deps.dataDirectory)) {
      devices.add(stat.device);
      if (stat.device !== request.device || stat.inode !== request.inode) continue;

      const { place } = this.#classify(path, request);
      if (place !== "Excluded" || found === undefined) found = path;
      if (place !== "Replicated") continue;
      if (request.path !== "") this.#learnMount(request.path, path);
      return path;
    }

    this.#devices = devices;
    return found;
  }

  /**
   * Remembers which directory of the master corresponds to which one in the data directory. It
   * removes the common ending from two paths of the same file.
   */
  #learnMount(mastersPath: string, path: string): void {
    const theirs = mastersPath.split("/");
    const ours = path.split("/");
    while (theirs.length > 1 && theirs.at(-1) === ours.at(-1)) {
      theirs.pop();
      ours.pop();
    }
    remember(this.#mounts, theirs.join("/"), ours.join("/"));
  }
}

/** Sets an entry in a cache. If the cache is then too large, evicts the entry set longest ago. */
function remember<T>(memory: Map<string, T>, key: string, value: T): void {
  memory.delete(key);
  memory.set(key, value);

  if (memory.size > REMEMBERED_MAX) memory.delete(memory.keys().next().value ?? key);
}
