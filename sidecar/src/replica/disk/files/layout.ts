import { databaseName } from "../../../log/format/database-name.ts";

/** A database on this member's disk. */
export interface DatabaseLocation {
  /** See `databaseName`. */
  readonly name: string;
  /** Absolute. */
  readonly path: string;
  /** Absolute. Only if the WALs have a directory of their own. */
  readonly walPath?: string | undefined;
}

/** What the user says about the master's files. All others are found. */
export interface Layout {
  /** Absolute. docs/reference/data-directory.md says what is replicated. */
  readonly dataDirectory: string;
  /** Globs relative to `dataDirectory`. */
  readonly exclude: readonly string[];
  /** Databases that must exist, in the order in which the master writes to them. Relative paths. */
  readonly databases: readonly string[];
}

/** The absolute form of a path that is relative to `directory`. "" is that directory. */
export function below(directory: string, path: string): string {
  return path === "" ? directory : `${directory}/${path}`;
}

/** The opposite of `below`. */
export function relativeTo(directory: string, local: string): string {
  return local.slice(directory.length + 1);
}

/** Both paths are relative to the data directory. */
export function locationOf(dataDirectory: string, path: string, walPath = path): DatabaseLocation {
  const location = { name: databaseName(path), path: below(dataDirectory, path) };
  return walPath === path ? location : { ...location, walPath: below(dataDirectory, walPath) };
}

/** All directories with files of the databases. */
export function directoriesOf(databases: readonly DatabaseLocation[]): string[] {
  return databases.flatMap(({ path, walPath }) =>
    walPath === undefined ? [path] : [path, walPath],
  );
}
