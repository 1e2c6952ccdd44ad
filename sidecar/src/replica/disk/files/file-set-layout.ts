/**
 * The paths of a file set are the same on every member, and have the form `<root>/<rest>`. The root
 * stands for a database's directory, for its separate WAL directory, or for all extra files
 * (docs/reference/formats.md#the-file-set).
 */
import { dirname } from "node:path";
import { MetaMasterError } from "../../../base/errors.ts";
import { excludedBy } from "../../../base/glob.ts";
import { EXTRA_FILES, parseRoot, walRoot } from "../../../log/format/database-name.ts";
import type { ReplicatedPath, Operation } from "../../../log/format/entry.ts";
import { replicatedPathFault } from "../../../log/format/replicated-path.ts";
import type { ReplicatedFile } from "../../../log/format/file-set.ts";
import { parseFileName, type FileName } from "../../../rocksdb/file-names.ts";
import { below, directoriesOf, relativeTo, type DatabaseLocation, type Layout } from "./layout.ts";
import { LocalFolders } from "./local-folders.ts";

/** A directory with files of a database. Their replicated paths begin with `root`. */
export interface FileSetRoot {
  readonly root: string;
  /** The absolute path on this disk. */
  readonly directory: string;
  /** The database's name. */
  readonly database: string;
  /** True if the directory holds only the database's WALs. */
  readonly walOnly: boolean;
}

type Files = Pick<ReadonlyMap<ReplicatedPath, unknown>, "keys">;

/** How the file set stores a file of a database. */
export type DatabaseFileKind = "append" | "immutable" | "small";

const kinds: Readonly<Record<FileName["type"], DatabaseFileKind | undefined>> = {
  wal: "append",
  manifest: "append",
  table: "immutable",
  blob: "immutable",
  current: "small",
  options: "small",
  identity: "small",
  lock: undefined,
  infoLog: undefined,
  temporary: undefined,
  auxiliary: undefined,
};

/**
 * Says how the file set stores a database's file with this name. `name` is relative to the
 * database's directory. Undefined if the file is never part of a file set (LOCK, LOG, temporary and
 * foreign files).
 */
export function databaseFileKind(name: string): DatabaseFileKind | undefined {
  const parsed = parseFileName(name);
  return parsed === undefined ? undefined : kinds[parsed.type];
}

/**
 * How a file set may store each kind of database file. A large OPTIONS file is an object in the
 * bucket, like a table.
 */
const storedAs: Readonly<Record<DatabaseFileKind, ReadonlySet<StoredKind>>> = {
  append: new Set(["append"]),
  immutable: new Set(["table"]),
  small: new Set(["small", "table"]),
};

type StoredKind = ReplicatedFile["kind"];

/**
 * Translates replicated paths to local paths. A replicated path can never lead out of the data
 * directory, and `Directories` makes sure that no symbolic link does. A file that this member
 * excludes is kept in `.metamaster/excluded/`: the primary may have another `exclude`, as during a
 * rolling update.
 */
export class FileSetLayout {
  readonly layout: Layout;
  readonly #isExcluded: (path: string) => boolean;
  readonly #excluded: string;
  /**
   * The last result of `rootOf`. It is cached because thousands of files in a row have the same
   * root.
   */
  #lastRoot: FileSetRoot | undefined;

  constructor(layout: Layout) {
    this.layout = layout;
    this.#isExcluded = excludedBy(layout.exclude);
    this.#excluded = new LocalFolders(layout.dataDirectory).excluded;
  }

  /**
   * Returns the absolute path on this disk for a path in the log. For an excluded file, that is in
   * `.metamaster/excluded/`. Throws `ImagePathInvalid` (corrupt).
   */
  toLocal(file: ReplicatedPath): string {
    const fault = replicatedPathFault(file);
    if (fault !== undefined) throw replicatedPathInvalid(file, fault);

    const [first, rest] = split(file);
    if (first === EXTRA_FILES) return this.#localPath(rest);

    const root = this.rootOf(file);
    if (root === undefined) {
      throw replicatedPathInvalid(file, "is not in a directory of a database");
    }
    if (rest === "") return root.directory;
    const kind = databaseFileKind(rest);
    if (kind === undefined) throw replicatedPathInvalid(file, "is not a database file of RocksDB");
    if (root.walOnly && parseFileName(rest)?.type !== "wal") {
      throw replicatedPathInvalid(file, "is not a WAL");
    }
    return `${root.directory}/${rest}`;
  }

  /**
   * Throws `ImagePathInvalid` unless each file has a valid path, and a kind that fits its name. For
   * example, a WAL must have the kind `append`.
   */
  check(files: Iterable<readonly [ReplicatedPath, Pick<ReplicatedFile, "kind">]>): void {
    for (const [file, { kind }] of files) this.#checkFile(file, kind);
  }

  /**
   * Throws `ImagePathInvalid` if an operation has an invalid path, or stores a file in a way that
   * doesn't fit its name. Call it before the entry is applied.
   */
  checkOperations(operations: readonly Operation[]): void {
    for (const operation of operations) {
      if (operation.type === "remove") {
        this.toLocal(operation.file);
      } else if (operation.type === "patch") {
        this.#checkFile(operation.file, "chunked");
      } else if ("file" in operation) {
        this.#checkFile(operation.file, operation.type === "write" ? "small" : operation.type);
      }
    }
  }

  /**
   * Returns `DatabaseExcluded` (invalid) if this member's `exclude` matches a database of the file
   * set or its WAL directory, and no master could rebuild it. Only a master that runs on standbys
   * can, and only a whole database, while another one stays replicated (see
   * excluded-databases.ts).
   */
  findLostDatabase(
    files: Files,
    runsOnStandbys = this.layout.isRoleAware === true,
  ): MetaMasterError | undefined {
    const databases = this.databasesOf(files);
    const mayRebuild = runsOnStandbys && databases.some(({ path }) => !this.isExcluded(path));
    const needed = databases.filter(
      (each) => !mayRebuild || !directoriesOf([each]).every((local) => this.isExcluded(local)),
    );
    const lost = directoriesOf(needed).find((directory) => this.isExcluded(directory));
    if (lost === undefined) return undefined;
    const path = relativeTo(this.#excluded, lost);
    return new MetaMasterError(
      "DatabaseExcluded",
      `This member's \`exclude\` matches ${path}, so its master would start without the rows in the log.`,
      { details: { path } },
    );
  }

  /**
   * Throws `DatabaseExcluded` (invalid) if this member's `exclude` matches any database of the file
   * set or its WAL directory. Call it for a file set that the master gets without being a standby.
   */
  checkExclude(files: Files): void {
    const lost = this.findLostDatabase(files, false);
    if (lost !== undefined) throw lost;
  }

  /**
   * Returns the file set's files that this member excludes, relative to the data directory. Leaves
   * out those below an excluded directory.
   */
  excludedOf(files: Files): string[] {
    if (this.layout.exclude.length === 0) return [];
    const locals = [...files.keys()].map((path) => this.toLocal(path));
    const excluded = new Set(locals.filter((local) => this.isExcluded(local)));
    return [...excluded]
      .filter((local) => !excluded.has(dirname(local)))
      .map((local) => relativeTo(this.#excluded, local));
  }

  /**
   * Returns whether a result of `toLocal` is in `.metamaster/excluded/`, which means that this
   * member excludes the file.
   */
  isExcluded(local: string): boolean {
    return local.startsWith(`${this.#excluded}/`);
  }

  /**
   * Returns the database directory or WAL directory that a file belongs to. Undefined for an extra
   * file or an invalid root.
   */
  rootOf(file: ReplicatedPath): FileSetRoot | undefined {
    const [root] = split(file);
    if (root === this.#lastRoot?.root) return this.#lastRoot;
    const parsed = root === EXTRA_FILES ? undefined : parseRoot(root);
    if (parsed === undefined) return undefined;
    const { database, path, walOnly } = parsed;
    this.#lastRoot = { root, directory: this.#localPath(path), database, walOnly };
    return this.#lastRoot;
  }

  /**
   * Parses the name of a database's file into its RocksDB type and number. Returns undefined for
   * extra files and directories.
   */
  nameOf(file: ReplicatedPath): FileName | undefined {
    const [first, rest] = split(file);
    return first === EXTRA_FILES ? undefined : parseFileName(rest);
  }

  /**
   * Returns the local directories of the databases that have any file in a file set, including
   * excluded ones, sorted by name.
   */
  databasesOf(files: Files): DatabaseLocation[] {
    const databases = new Map<string, DatabaseLocation>();
    for (const first of new Set([...files.keys()].map((file) => split(file)[0]))) {
      const root = this.rootOf(`${first}/`);
      if (root === undefined) continue;
      const { database: name, directory } = root;
      const location = databases.get(name) ?? { name, path: this.toLocal(`${name}/`) };
      databases.set(name, root.walOnly ? { ...location, walPath: directory } : location);
    }
    return [...databases.values()].toSorted((left, right) => (left.name < right.name ? -1 : 1));
  }

  /**
   * Returns the absolute form of a relative path: in `.metamaster/excluded/` if it is excluded, or
   * else in the data directory.
   */
  #localPath(path: string): string {
    return below(this.#isExcluded(path) ? this.#excluded : this.layout.dataDirectory, path);
  }

  /**
   * Throws `ImagePathInvalid` if the path is invalid, or a file of this name can't be stored as
   * `kind`.
   */
  #checkFile(file: ReplicatedPath, kind: StoredKind): void {
    this.toLocal(file);
    const [first, rest] = split(file);
    if (first === EXTRA_FILES && rest !== "") return;
    const expected = databaseFileKind(rest);
    const isAllowed = expected === undefined ? kind === "directory" : storedAs[expected].has(kind);
    if (!isAllowed) {
      throw replicatedPathInvalid(file, `can't be stored as ${JSON.stringify(kind)}`);
    }
  }
}

/**
 * Returns a database's directory and its separate WAL directory, if any, each with the root of its
 * replicated paths. The database must not be excluded.
 */
export function rootsOf(dataDirectory: string, location: DatabaseLocation): FileSetRoot[] {
  const { name: database, path, walPath } = location;
  const main = { root: database, directory: path, database, walOnly: false };
  if (walPath === undefined) return [main];
  const root = walRoot(database, relativeTo(dataDirectory, walPath));
  return [main, { root, directory: walPath, database, walOnly: true }];
}

/** Splits a replicated path at its first slash. */
function split(file: ReplicatedPath): readonly [root: string, rest: string] {
  const slash = file.indexOf("/");
  return [file.slice(0, slash), file.slice(slash + 1)];
}

/** Builds the error `ImagePathInvalid`. `fault` ends the sentence, such as "is not a WAL". */
function replicatedPathInvalid(file: ReplicatedPath, fault: string): MetaMasterError {
  const shown = file.length > 200 ? `${file.slice(0, 200)}...` : file;
  return new MetaMasterError(
    "ImagePathInvalid",
    `The log refers to the file ${JSON.stringify(shown)}, which ${fault}.`,
    { details: { file: shown } },
  );
}
