import { databaseName } from "../../../log/format/database-name.ts";

/** A database on this member's disk. */
export interface DatabaseLocation {
  /** The database's name in the log. See `databaseName`. */
  readonly name: string;
  /** The absolute path of its directory. */
  readonly path: string;
  /** The absolute path of its WAL directory, if that is a separate one. */
  readonly walPath?: string | undefined;
}

/**
 * The user's settings about the master's files. Everything else is found by scanning the data
 * directory.
 */
export interface Layout {
  /** An absolute path. docs/reference/files-and-pod.md says what is replicated in it. */
  readonly dataDirectory: string;
  /** Globs relative to `dataDirectory`. */
  readonly exclude: readonly string[];
  /** Databases that must exist, in the order in which the master writes to them. Relative paths. */
  readonly databases: readonly string[];
  /** Globs for the paths at which the master may create and delete databases at any time. */
  readonly databasePatterns?: readonly string[];
  /** The master also runs on standbys, where it may build databases that `exclude` matches. */
  readonly isRoleAware?: boolean;
}

/** Joins `directory` and a relative path. For "", it returns `directory` itself. */
export function below(directory: string, path: string): string {
  return path === "" ? directory : `${directory}/${path}`;
}

/**
 * Returns `local` relative to `directory`, or "" if they are equal. It doesn't check that `local`
 * is in `directory`.
 */
export function relativeTo(directory: string, local: string): string {
  return local.slice(directory.length + 1);
}

/**
 * Builds a database's name and absolute paths from `path` and `walPath`, which are relative to the
 * data directory.
 */
export function locationOf(dataDirectory: string, path: string, walPath = path): DatabaseLocation {
  const location = { name: databaseName(path), path: below(dataDirectory, path) };
  return walPath === path ? location : { ...location, walPath: below(dataDirectory, walPath) };
}

/** Returns the directories of the databases, including their separate WAL directories. */
export function directoriesOf(databases: readonly DatabaseLocation[]): string[] {
  return databases.flatMap(({ path, walPath }) =>
    walPath === undefined ? [path] : [path, walPath],
  );
}
