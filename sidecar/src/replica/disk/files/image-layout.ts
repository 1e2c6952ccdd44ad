import { MetaMasterError, hasCode } from "../../../base/errors.ts";
import type { ImagePath, Operation } from "../../../formats/entry.ts";
import { imagePathFault } from "../../../formats/image-path.ts";
import type { ImageFile } from "../../../formats/image-state.ts";
import { parseFileName, type FileName } from "../../../formats/rocksdb/file-names.ts";
import { EXTRA_FILES } from "./extra-files.ts";
import { parseGlob, type Glob } from "./glob.ts";
import type { DatabaseLocation, Layout } from "./layout.ts";

const WAL_SUFFIX = "@wal";

/** A directory with files of an image. Their image paths begin with `root`. */
export interface ImageRoot {
  readonly root: string;
  /** Absolute. */
  readonly directory: string;
  readonly database: DatabaseLocation;
  /** True if the directory holds only the database's WALs. */
  readonly walOnly: boolean;
}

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
 * `name` is relative to the database's directory. Undefined if the file is never part of an image
 * (LOCK, LOG, temporary and foreign files).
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
 * Translates image paths to local paths and back. An image path must lead to a file with one of
 * RocksDB's names in a configured database, or to a configured extra file. It can never lead out of
 * the configured directories. `Directories` makes sure that no symbolic link does.
 */
export class ImageLayout {
  readonly layout: Layout;
  readonly roots: readonly ImageRoot[];
  readonly #byRoot: ReadonlyMap<string, ImageRoot>;
  readonly #extraFiles: readonly Glob[];

  constructor(layout: Layout) {
    this.layout = layout;
    this.roots = layout.databases.flatMap((database) => {
      const { name, path, walPath } = database;
      const main = { root: name, directory: path, database, walOnly: false };
      if (walPath === undefined || walPath === path) return [main];
      return [main, { root: name + WAL_SUFFIX, directory: walPath, database, walOnly: true }];
    });
    this.#byRoot = new Map(this.roots.map((root) => [root.root, root]));
    this.#extraFiles = layout.extraFiles.map(parseGlob);
  }

  /**
   * The local path of a file. Throws `DatabaseNotConfigured`, `ExtraFileNotConfigured` (invalid)
   * and `ImagePathInvalid` (corrupt).
   */
  toLocal(file: ImagePath): string {
    const fault = imagePathFault(file);
    if (fault !== undefined) throw invalid(file, fault);
    const [first, rest] = split(file);
    if (first === EXTRA_FILES) return this.#extraFile(file, rest);
    const root = this.#byRoot.get(first);
    if (root === undefined) throw notConfigured(first);
    if (rest === "") return root.directory;
    const kind = databaseFileKind(rest);
    if (kind === undefined) throw invalid(file, "is not a database file of RocksDB");
    if (root.walOnly && parseFileName(rest)?.type !== "wal") throw invalid(file, "is not a WAL");
    return `${root.directory}/${rest}`;
  }

  /**
   * Checks that this member's configuration names every file of an image, and that the image stores
   * each file as its name demands. Otherwise the member would write files that are not its own, or
   * ship files that it doesn't know as removed. Throws like `toLocal`.
   */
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

  /** False for an extra file that no pattern matches. Otherwise throws like `toLocal`. */
  isConfigured(file: ImagePath): boolean {
    try {
      this.toLocal(file);
      return true;
    } catch (error) {
      if (hasCode(error, "ExtraFileNotConfigured")) return false;
      throw error;
    }
  }

  /** The database directory of a file; undefined for extra files. */
  rootOf(file: ImagePath): ImageRoot | undefined {
    return this.#byRoot.get(file.slice(0, file.indexOf("/")));
  }

  /** What RocksDB's name of a file means; undefined for extra files and directories. */
  nameOf(file: ImagePath): FileName | undefined {
    return this.rootOf(file) === undefined ? undefined : parseFileName(split(file)[1]);
  }

  /** The image path of a local file, or undefined if it can't be part of an image. */
  toImage(local: string): ImagePath | undefined {
    for (const { root, directory, walOnly } of this.roots) {
      if (!local.startsWith(`${directory}/`)) continue;
      const rest = local.slice(directory.length + 1);
      const kind = databaseFileKind(rest);
      if (kind !== undefined && (!walOnly || parseFileName(rest)?.type === "wal"))
        return `${root}/${rest}`;
    }
    const { dataDirectory } = this.layout;
    if (!local.startsWith(`${dataDirectory}/`)) return undefined;
    const file = `${EXTRA_FILES}/${local.slice(dataDirectory.length + 1)}`;
    return imagePathFault(file) === undefined && !this.#isDatabaseFile(local) ? file : undefined;
  }

  #checkFile(file: ImagePath, kind: StoredKind): void {
    const local = this.toLocal(file);
    const [first, rest] = split(file);
    if (first === EXTRA_FILES) {
      if (kind === "directory") return;
      // A file in this place would replace the whole directory.
      if (this.#holdsDatabase(local)) throw invalid(file, "is the directory of a database");
      const segments = rest.split("/");
      if (!this.#extraFiles.some((glob) => glob.matches(segments))) throw extraNotConfigured(rest);
      return;
    }
    const expected = databaseFileKind(rest);
    if (expected === undefined ? kind !== "directory" : !storedAs[expected].has(kind))
      throw invalid(file, `can't be stored as ${JSON.stringify(kind)}`);
  }

  #extraFile(file: ImagePath, rest: string): string {
    const local = `${this.layout.dataDirectory}/${rest}`;
    if (this.#isDatabaseFile(local)) throw invalid(file, "is a file of a database");
    if (rest === "") throw invalid(file, "is the data directory");
    const segments = rest.split("/");
    if (!this.#extraFiles.some((glob) => glob.matches(segments) || glob.mayMatchBelow(segments)))
      throw extraNotConfigured(rest);
    return local;
  }

  /** True for the directory of a database, and for those above it. */
  #holdsDatabase(local: string): boolean {
    return this.roots.some(({ directory }) => `${directory}/`.startsWith(`${local}/`));
  }

  /**
   * True for every name that RocksDB uses in a database's directory or its `archive`, also for
   * files that are never part of an image.
   */
  #isDatabaseFile(local: string): boolean {
    return this.roots.some(
      ({ directory }) =>
        local.startsWith(`${directory}/`) &&
        parseFileName(local.slice(directory.length + 1)) !== undefined,
    );
  }
}

function split(file: ImagePath): readonly [root: string, rest: string] {
  const slash = file.indexOf("/");
  return [file.slice(0, slash), file.slice(slash + 1)];
}

function extraNotConfigured(path: string): MetaMasterError {
  return new MetaMasterError(
    "ExtraFileNotConfigured",
    `The log contains the extra file ${JSON.stringify(path)}, which no pattern in this member's \`extraFiles\` matches.`,
    { details: { path } },
  );
}

function notConfigured(root: string): MetaMasterError {
  const [, name = root, suffix] = /^(.*?)(@wal)?$/.exec(root) ?? [];
  const lacking =
    suffix === undefined
      ? `the database ${JSON.stringify(name)}`
      : `a separate WAL directory of ${JSON.stringify(name)}`;
  return new MetaMasterError(
    "DatabaseNotConfigured",
    `The log contains ${lacking}, which is missing from this member's configuration.`,
    { details: { database: name } },
  );
}

function invalid(file: ImagePath, fault: string): MetaMasterError {
  const shown = file.length > 200 ? `${file.slice(0, 200)}...` : file;
  return new MetaMasterError(
    "ImagePathInvalid",
    `The log names the file ${JSON.stringify(shown)}, which ${fault}.`,
    { details: { file: shown } },
  );
}
