import { dirname } from "node:path";
import { MetaMasterError } from "../../../base/errors.ts";
import { excludedBy } from "../../../base/glob.ts";
import { EXTRA_FILES, parseRoot, walRoot } from "../../../log/format/database-name.ts";
import type { ImagePath, Operation } from "../../../log/format/entry.ts";
import { imagePathFault } from "../../../log/format/image-path.ts";
import type { ImageFile } from "../../../log/format/image-state.ts";
import { parseFileName, type FileName } from "../../../rocksdb/file-names.ts";
import { below, directoriesOf, relativeTo, type DatabaseLocation, type Layout } from "./layout.ts";
import { LocalFolders } from "./local-folders.ts";

/** A directory with files of a database. Their image paths begin with `root`. */
export interface ImageRoot {
  readonly root: string;
  /** Absolute. */
  readonly directory: string;
  /** The database's name. */
  readonly database: string;
  /** True if the directory holds only the database's WALs. */
  readonly walOnly: boolean;
}

type Files = Pick<ReadonlyMap<ImagePath, unknown>, "keys">;

/** How the image stores a file of a database. */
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
 * Says how the image stores a database's file with this name. `name` is relative to the database's
 * directory. Undefined if the file is never part of an image (LOCK, LOG, temporary and foreign
 * files).
 */
export function databaseFileKind(name: string): DatabaseFileKind | undefined {
  const parsed = parseFileName(name);
  return parsed === undefined ? undefined : kinds[parsed.type];
}

/** How an image may store a database's file. A large OPTIONS file is an object. */
const storedAs: Readonly<Record<DatabaseFileKind, ReadonlySet<StoredKind>>> = {
  append: new Set(["append"]),
  immutable: new Set(["table"]),
  small: new Set(["small", "table"]),
};

type StoredKind = ImageFile["kind"];

/**
 * Translates image paths to local paths. An image path can never lead out of the data directory,
 * and `Directories` makes sure that no symbolic link does. A file that this member excludes is kept
 * in `.metamaster/excluded/`: the primary may have another `exclude`, as during a rolling update.
 */
export class ImageLayout {
  readonly layout: Layout;
  readonly #isExcluded: (path: string) => boolean;
  readonly #excluded: string;
  /** Thousands of files in a row have the same one. */
  #lastRoot: ImageRoot | undefined;

  constructor(layout: Layout) {
    this.layout = layout;
    this.#isExcluded = excludedBy(layout.exclude);
    this.#excluded = new LocalFolders(layout.dataDirectory).excluded;
  }

  /** The local path of a file. Throws `ImagePathInvalid` (corrupt). */
  toLocal(file: ImagePath): string {
    const fault = imagePathFault(file);
    if (fault !== undefined) throw invalid(file, fault);
    const [first, rest] = split(file);
    if (first === EXTRA_FILES) return this.#place(rest);
    const root = this.rootOf(file);
    if (root === undefined) throw invalid(file, "is not in a directory of a database");
    if (rest === "") return root.directory;
    const kind = databaseFileKind(rest);
    if (kind === undefined) throw invalid(file, "is not a database file of RocksDB");
    if (root.walOnly && parseFileName(rest)?.type !== "wal") throw invalid(file, "is not a WAL");
    return `${root.directory}/${rest}`;
  }

  /** Checks that an image stores each file as its name demands. Throws like `toLocal`. */
  check(files: Iterable<readonly [ImagePath, Pick<ImageFile, "kind">]>): void {
    for (const [file, { kind }] of files) this.#checkFile(file, kind);
  }

  /** Like `check`, for an entry that is not applied yet. */
  checkOperations(operations: readonly Operation[]): void {
    for (const operation of operations) {
      if (operation.type === "remove") this.toLocal(operation.file);
      else if (operation.type === "patch") this.#checkFile(operation.file, "chunked");
      else if ("file" in operation)
        this.#checkFile(operation.file, operation.type === "write" ? "small" : operation.type);
    }
  }

  /**
   * Throws `DatabaseExcluded` (invalid) if a master would lack a database of the image, or its
   * WALs.
   */
  checkExclude(files: Files): void {
    const lost = directoriesOf(this.databasesOf(files)).find((directory) =>
      this.isExcluded(directory),
    );
    if (lost === undefined) return;
    const path = relativeTo(this.#excluded, lost);
    throw new MetaMasterError(
      "DatabaseExcluded",
      `This member's \`exclude\` matches ${path}, so its master would start without the rows in the log.`,
      { details: { path } },
    );
  }

  /** The image's files that this member excludes, without those below an excluded directory. */
  excludedOf(files: Files): string[] {
    if (this.layout.exclude.length === 0) return [];
    const locals = [...files.keys()].map((path) => this.toLocal(path));
    const excluded = new Set(locals.filter((local) => this.isExcluded(local)));
    return [...excluded]
      .filter((local) => !excluded.has(dirname(local)))
      .map((local) => relativeTo(this.#excluded, local));
  }

  /** For a result of `toLocal`. */
  isExcluded(local: string): boolean {
    return local.startsWith(`${this.#excluded}/`);
  }

  /** The database directory of a file; undefined for extra files. */
  rootOf(file: ImagePath): ImageRoot | undefined {
    const [root] = split(file);
    if (root === this.#lastRoot?.root) return this.#lastRoot;
    const parsed = root === EXTRA_FILES ? undefined : parseRoot(root);
    if (parsed === undefined) return undefined;
    const { database, path, walOnly } = parsed;
    this.#lastRoot = { root, directory: this.#place(path), database, walOnly };
    return this.#lastRoot;
  }

  /** What RocksDB's name of a file means; undefined for extra files and directories. */
  nameOf(file: ImagePath): FileName | undefined {
    const [first, rest] = split(file);
    return first === EXTRA_FILES ? undefined : parseFileName(rest);
  }

  /** The databases that have any file in an image, also excluded ones. */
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

  #place(path: string): string {
    return below(this.#isExcluded(path) ? this.#excluded : this.layout.dataDirectory, path);
  }

  #checkFile(file: ImagePath, kind: StoredKind): void {
    this.toLocal(file);
    const [first, rest] = split(file);
    if (first === EXTRA_FILES && rest !== "") return;
    const expected = databaseFileKind(rest);
    if (expected === undefined ? kind !== "directory" : !storedAs[expected].has(kind))
      throw invalid(file, `can't be stored as ${JSON.stringify(kind)}`);
  }
}

/** The directories of a database that is not excluded. */
export function rootsOf(dataDirectory: string, location: DatabaseLocation): ImageRoot[] {
  const { name: database, path, walPath } = location;
  const main = { root: database, directory: path, database, walOnly: false };
  if (walPath === undefined) return [main];
  const root = walRoot(database, relativeTo(dataDirectory, walPath));
  return [main, { root, directory: walPath, database, walOnly: true }];
}

function split(file: ImagePath): readonly [root: string, rest: string] {
  const slash = file.indexOf("/");
  return [file.slice(0, slash), file.slice(slash + 1)];
}

function invalid(file: ImagePath, fault: string): MetaMasterError {
  const shown = file.length > 200 ? `${file.slice(0, 200)}...` : file;
  return new MetaMasterError(
    "ImagePathInvalid",
    `The log names the file ${JSON.stringify(shown)}, which ${fault}.`,
    { details: { file: shown } },
  );
}
