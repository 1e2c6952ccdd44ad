import type { ExtraFile, ExtraFileListing } from "../../disk/files/extra-files.ts";

/** A directory stops being restless after this many cuts without a new or removed file in it. */
const RESTING_CUTS = 16;

/**
 * Tracks "restless" directories, in which files come and go so fast that two listings never agree.
 * Waiting for them to agree would block all barriers. So a cut includes the files of both listings,
 * and the status reports the directory.
 */
export class RestlessDirectories {
  /** For each restless directory, the number of cuts since a file last came or went in it. */
  readonly #resting = new Map<string, number>();

  /**
   * Returns the directories in which files come and go too fast to be listed reliably, relative to
   * the data directory.
   */
  get paths(): string[] {
    return [...this.#resting.keys()];
  }

  /** Counts one more cut, and forgets the directories that were quiet for `RESTING_CUTS` cuts. */
  countCut(): void {
    for (const [path, cuts] of this.#resting) {
      if (cuts >= RESTING_CUTS) this.#resting.delete(path);
      else this.#resting.set(path, cuts + 1);
    }
  }

  /**
   * Returns versions of the two listings that have the same files in the same order. A file that
   * came or went in a restless directory is included in both, and restarts that directory's count
   * of quiet cuts.
   *
   * Returns undefined if a file came or went in any other directory. With `givesUp`, that directory
   * is marked as restless instead.
   */
  align(
    before: ExtraFileListing,
    after: ExtraFileListing,
    givesUp: boolean,
  ): readonly [ExtraFileListing, ExtraFileListing] | undefined {
    const isSame =
      before.length === after.length &&
      before.every((file, at) => isSamePathAndInode(file, after[at]));
    if (isSame && this.#resting.size === 0) return [before, after];

    const early = byPath(before);
    const late = byPath(after);
    const isKept = (path: string): boolean => isSamePathAndInode(early.get(path), late.get(path));
    const paths = [...new Set([...early.keys(), ...late.keys()])].toSorted();
    for (const path of paths.filter((each) => !isKept(each) && isKept(parentOf(each)))) {
      const directory = this.#restlessAncestorOf(path) ?? (givesUp ? parentOf(path) : undefined);
      if (directory === undefined) return undefined;
      this.#resting.set(directory, 0);
    }
    // An empty data directory is not listed, so it appears together with its first file.
    if (!isKept("") && paths.length > 0) return undefined;

    const first = new Map<string, ExtraFile>();
    const second = new Map<string, ExtraFile>();
    for (const path of paths) {
      const newest = late.get(path) ?? early.get(path);
      // A file may have taken the place of its directory.
      if (
        newest === undefined ||
        (path !== "" && second.get(parentOf(path))?.stat.kind !== "directory")
      ) {
        continue;
      }

      const isFleeting = !isKept(path) || this.#restlessAncestorOf(path) !== undefined;
      const oldest = (isKept(path) && early.get(path)) || newest;
      first.set(path, isFleeting ? { ...oldest, isFleeting } : oldest);
      second.set(path, newest);
    }
    return [[...first.values()], [...second.values()]];
  }

  /**
   * Returns the restless directory that contains this path at any depth, or undefined. The data
   * directory itself counts only for its direct children.
   */
  #restlessAncestorOf(path: string): string | undefined {
    return this.paths.find((each) =>
      each === "" ? !path.includes("/") : path.startsWith(`${each}/`),
    );
  }
}

function isSamePathAndInode(left: ExtraFile | undefined, right: ExtraFile | undefined): boolean {
  return left !== undefined && left.path === right?.path && left.stat.inode === right.stat.inode;
}

function byPath(listing: ExtraFileListing): Map<string, ExtraFile> {
  return new Map(listing.map((file) => [file.path, file]));
}

function parentOf(path: string): string {
  return path.slice(0, Math.max(0, path.lastIndexOf("/")));
}
