import { MetaMasterError } from "../../../base/errors.ts";
import type { FileStat, FileSystem } from "../../../base/file-system.ts";
import { imagePathFault } from "../../../formats/image-path.ts";
import { directoriesOf, type Layout } from "./layout.ts";
import { sameOwner } from "./file-access.ts";
import { parseGlob, type Glob } from "./glob.ts";
import type { Listings } from "./listing.ts";

export const EXTRA_FILES = "@extra";
const EXTRA_FILES_MAX = 100_000;
const NOT_REPLICABLE =
  "is neither a file nor a directory (links, sockets and devices can't be replicated)";

export interface ExtraFile {
  /** Relative to the data directory, '/'-separated. */
  readonly path: string;
  readonly local: string;
  readonly stat: FileStat;
}

/** All extra files at one point in time, sorted by path. */
export type ExtraFileListing = readonly ExtraFile[];

/** True if nothing was added, removed or changed between the two listings. */
export function sameListing(left: ExtraFileListing, right: ExtraFileListing): boolean {
  return (
    left.length === right.length &&
    left.every((extraFile, index) => {
      const other = right[index];
      return other?.path === extraFile.path && sameFile(extraFile.stat, other.stat);
    })
  );
}

/**
 * True if the file system shows no change. The time of a directory doesn't count, because its files
 * are listed.
 */
export function sameFile(left: FileStat, right: FileStat): boolean {
  if (left.kind !== right.kind || left.permissions !== right.permissions) return false;
  if (!sameOwner(left.owner, right.owner)) return false;
  if (left.kind === "directory") return true;
  return (
    left.inode === right.inode && left.size === right.size && left.modifiedNs === right.modifiedNs
  );
}

/** True if `later` may be `earlier` with more bytes at its end. */
export function mayHaveGrown(earlier: FileStat, later: FileStat): boolean {
  return (
    earlier.kind === "file" &&
    later.kind === "file" &&
    earlier.inode === later.inode &&
    earlier.size < later.size
  );
}

export class ExtraFileFinder {
  readonly #fs: FileSystem;
  readonly #listings: Listings;
  readonly #layout: Layout;
  readonly #globs: readonly Glob[];
  readonly #databaseDirectories: ReadonlySet<string>;
  readonly #isDatabaseFile: (name: string) => boolean;
  /** Files and directories that the last complete listing had to look at, and missing ones. */
  visited: readonly string[] = [];
  #begun = 0;
  /** The listing that `visited` is from. */
  #complete = 0;

  /**
   * `isDatabaseFile` tells names that RocksDB uses. Such files in a database's directory are never
   * extra files.
   */
  constructor(
    fs: FileSystem,
    listings: Listings,
    layout: Layout,
    isDatabaseFile: (name: string) => boolean,
  ) {
    this.#fs = fs;
    this.#listings = listings;
    this.#layout = layout;
    this.#globs = layout.extraFiles.map(parseGlob);
    this.#isDatabaseFile = isDatabaseFile;
    this.#databaseDirectories = new Set(directoriesOf(layout.databases));
  }

  get none(): boolean {
    return this.#globs.length === 0;
  }

  /**
   * Directories to watch for new extra files, as far as the patterns name them without wildcards.
   */
  roots(): string[] {
    return this.#globs.flatMap(({ root }) => {
      const parent = [this.#layout.dataDirectory, ...root.slice(0, -1)].join("/");
      return [parent, [this.#layout.dataDirectory, ...root].join("/")];
    });
  }

  async list(): Promise<ExtraFileListing> {
    const found = new Map<string, ExtraFile>();
    const visited: string[] = [];
    const number = ++this.#begun;
    for (const glob of this.#globs) {
      if (await this.#isReachable(glob)) await this.#walk(glob, glob.root, found, visited);
      else visited.push([this.#layout.dataDirectory, ...glob.root].join("/"));
    }
    // A later listing may have been faster.
    if (number > this.#complete) {
      this.visited = visited;
      this.#complete = number;
    }
    await this.#addParents(found);
    return [...found.values()].toSorted((left, right) => (left.path < right.path ? -1 : 1));
  }

  /** The permissions of a directory also protect the files in it. */
  async #addParents(found: Map<string, ExtraFile>): Promise<void> {
    for (const path of found.keys()) {
      const parent = path.slice(0, Math.max(0, path.lastIndexOf("/")));
      if (parent === "" || found.has(parent)) continue;
      const local = `${this.#layout.dataDirectory}/${parent}`;
      const stat = await this.#fs.stat(local);
      // A map visits what is added on the way.
      if (stat !== undefined) found.set(parent, { path: parent, local, stat });
    }
  }

  /** False if a directory above the pattern's root is missing. Throws if one is a link. */
  async #isReachable(glob: Glob): Promise<boolean> {
    const { pattern, root } = glob;
    for (let depth = 1; depth < root.length; depth++) {
      const path = root.slice(0, depth).join("/");
      const stat = await this.#fs.stat(`${this.#layout.dataDirectory}/${path}`);
      if (stat?.kind === "other") throw unsupported(path, pattern, NOT_REPLICABLE);
      if (stat?.kind !== "directory") return false;
    }
    return true;
  }

  /** Adds to `visited` what it had to look at. */
  async #walk(
    glob: Glob,
    segments: readonly string[],
    found: Map<string, ExtraFile>,
    visited: string[],
  ): Promise<void> {
    const path = segments.join("/");
    const local = [this.#layout.dataDirectory, ...segments].join("/");
    visited.push(local);
    const stat = path === "" ? undefined : await this.#fs.stat(local);
    if (path !== "" && stat === undefined) return;
    if (stat !== undefined && glob.matches(segments)) this.#add({ path, local, stat }, glob, found);
    if (stat !== undefined && stat.kind !== "directory") return;
    if (!glob.mayMatchBelow(segments) && segments.length > 0) return;
    const inDatabase = this.#databaseDirectories.has(local);
    for (const { name } of await this.#listings.list(local)) {
      if (segments.length === 0 && name === ".metamaster") continue;
      if (inDatabase && this.#isDatabaseFile(name)) continue;
      await this.#walk(glob, [...segments, name], found, visited);
    }
  }

  #add(extraFile: ExtraFile, glob: Glob, found: Map<string, ExtraFile>): void {
    const { path, stat } = extraFile;
    const fault = stat.kind === "other" ? NOT_REPLICABLE : imagePathFault(`${EXTRA_FILES}/${path}`);
    if (fault !== undefined) throw unsupported(path, glob.pattern, fault);
    if (found.size >= EXTRA_FILES_MAX) {
      throw new MetaMasterError(
        "ExtraFilesTooMany",
        `More than ${EXTRA_FILES_MAX} files match the globs in extraFiles.`,
        { details: { pattern: glob.pattern } },
      );
    }
    found.set(path, extraFile);
  }
}

function unsupported(path: string, pattern: string, fault: string): MetaMasterError {
  return new MetaMasterError(
    "ExtraFileUnsupported",
    `The extra file ${JSON.stringify(path)}, selected by ${JSON.stringify(pattern)}, ${fault}.`,
    { details: { path } },
  );
}
