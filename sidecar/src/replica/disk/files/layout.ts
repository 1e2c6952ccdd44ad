import { basename, isAbsolute, relative } from "node:path";

/**
 * A database on this member's disk. Its name must be the same on every member, its directories may
 * differ.
 */
export interface DatabaseLocation {
  readonly name: string;
  /** Absolute. */
  readonly path: string;
  /** Absolute. Only if the WALs have a directory of their own. */
  readonly walPath?: string | undefined;
}

export interface Layout {
  /** Absolute. Contains `.metamaster/`, and extra files are relative to it. */
  readonly dataDirectory: string;
  /** In the order in which the master writes to them. */
  readonly databases: readonly DatabaseLocation[];
  /** Paths or globs relative to `dataDirectory`. */
  readonly extraFiles: readonly string[];
}

/** "" if the WALs are in the database's own directory. */
export function separateWalPath({ path, walPath = path }: DatabaseLocation): string {
  return walPath === path ? "" : walPath;
}

/** All directories with files of the databases. */
export function directoriesOf(databases: readonly DatabaseLocation[]): string[] {
  return databases.flatMap(({ path, walPath }) =>
    walPath === undefined ? [path] : [path, walPath],
  );
}

/**
 * The same databases under another directory. Databases outside the data directory are placed by
 * name.
 */
export function layoutBelow(
  directory: string,
  { dataDirectory, databases, extraFiles }: Layout,
): Layout {
  const place = (path: string, name: string): string => {
    const below = relative(dataDirectory, path);
    return `${directory}/${below !== "" && !below.startsWith("..") && !isAbsolute(below) ? below : name}`;
  };
  return {
    dataDirectory: directory,
    extraFiles,
    databases: databases.map(({ name, path, walPath }) => ({
      name,
      path: place(path, name),
      ...(walPath === undefined ? {} : { walPath: place(walPath, `${name}-${basename(walPath)}`) }),
    })),
  };
}
