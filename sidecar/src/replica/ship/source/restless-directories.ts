import type { ExtraFile, ExtraFileListing } from "../../disk/files/extra-files.ts";

/** A directory rests again after so many cuts without a new or a removed file in it. */
const RESTING_CUTS = 16;

/**
 * Directories in which files come and go faster than two listings take. To wait for them would stop
 * all barriers, so a cut has the files of both listings, and the status names the directory.
 */
export class RestlessDirectories {
  /** With the number of cuts for which each has rested. */
  readonly #resting = new Map<string, number>();

  get paths(): string[] {
    return [...this.#resting.keys()];
  }

  cutBegins(): void {
    for (const [path, cuts] of this.#resting) {
      if (cuts >= RESTING_CUTS) this.#resting.delete(path);
      else this.#resting.set(path, cuts + 1);
    }
  }

  /**
   * Two listings with the same files, or undefined if they differ in a directory that is not
   * restless. `givesUp`: every such directory becomes restless.
   */
  align(
    before: ExtraFileListing,
    after: ExtraFileListing,
    givesUp: boolean,
  ): readonly [ExtraFileListing, ExtraFileListing] | undefined {
    const isSame =
      before.length === after.length && before.every((file, at) => isSameName(file, after[at]));
    if (isSame && this.#resting.size === 0) return [before, after];
    const [early, late] = [byPath(before), byPath(after)];
    const isKept = (path: string): boolean => isSameName(early.get(path), late.get(path));
    const paths = [...new Set([...early.keys(), ...late.keys()])].toSorted();
    for (const path of paths.filter((each) => !isKept(each) && isKept(parentOf(each)))) {
      const directory = this.#around(path) ?? (givesUp ? parentOf(path) : undefined);
      if (directory === undefined) return undefined;
      this.#resting.set(directory, 0);
    }
    // The first file of an empty data directory.
    if (!isKept("") && paths.length > 0) return undefined;
    const [first, second] = [new Map<string, ExtraFile>(), new Map<string, ExtraFile>()];
    for (const path of paths) {
      const newest = late.get(path) ?? early.get(path);
      // A file may have taken the place of its directory.
      if (
        newest === undefined ||
        (path !== "" && second.get(parentOf(path))?.stat.kind !== "directory")
      )
        continue;
      const isFleeting = !isKept(path) || this.#around(path) !== undefined;
      const oldest = (isKept(path) && early.get(path)) || newest;
      first.set(path, isFleeting ? { ...oldest, isFleeting } : oldest);
      second.set(path, newest);
    }
    return [[...first.values()], [...second.values()]];
  }

  /** The restless directory that has this file. The data directory has only its own files. */
  #around(path: string): string | undefined {
    return this.paths.find((each) =>
      each === "" ? !path.includes("/") : path.startsWith(`${each}/`),
    );
  }
}

function isSameName(left: ExtraFile | undefined, right: ExtraFile | undefined): boolean {
  return left !== undefined && left.path === right?.path && left.stat.inode === right.stat.inode;
}

function byPath(listing: ExtraFileListing): Map<string, ExtraFile> {
  return new Map(listing.map((file) => [file.path, file]));
}

function parentOf(path: string): string {
  return path.slice(0, Math.max(0, path.lastIndexOf("/")));
}
