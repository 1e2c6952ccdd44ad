/**
 * The witnesses of a cut are the files and directories of which at least one changes with any later
 * write of the master: all directories, the extra files, the MANIFESTs and the WALs. Tables are not
 * among them, because a table matters only once a MANIFEST lists it.
 *
 * While only the newest WALs grow, the cut with their new sizes is a cut too. Finding it takes one
 * `stat` for each witness, however large the databases are.
 */
import { assert } from "../../../base/assert.ts";
import { isSameFile, isUntouched, markOf } from "../../../base/file-mark.ts";
import type { FileMark, FileSystem } from "../../../base/file-system.ts";
import { walFileName } from "../../../rocksdb/file-names.ts";
import type { ExtraFileListing } from "../../disk/files/extra-files.ts";
import { directoriesOf } from "../../disk/files/layout.ts";
import type { ChangingFile, Cut } from "../source/cut.ts";
import type { ShippedDatabase } from "../source/shipped-database.ts";
import type { WalFile } from "../source/wal-file.ts";

/** How often all WALs may be measured in search of one instant. A survey tries harder. */
const PASSES_MAX = 8;

/** A MANIFEST or a WAL. Its size shows every change. */
interface AppendFile {
  readonly path: string;
  readonly ino: number;
  readonly size: number;
}

/** A directory or an extra file. Its modification time shows every change. */
interface OtherFile {
  readonly path: string;
  readonly mark: FileMark;
}

/** The WAL to which the master is writing a database's rows. */
export interface LiveWal {
  readonly database: ShippedDatabase;
  readonly file: WalFile;
  readonly path: string;
  /** Its inode, permissions and owner at the survey. */
  readonly mark: FileMark;
  /** Its size at the last measurement. */
  size: number;
}

/** What a survey has found. `others` are the directories and files outside of the databases. */
interface Survey {
  readonly cut: Cut;
  readonly databases: readonly ShippedDatabase[];
  readonly others: ExtraFileListing;
}

/** Finds later cuts than a survey's, with synchronous calls. Its methods throw if a `stat` fails. */
export class Witnesses {
  readonly #fs: FileSystem;
  readonly #live: LiveWal[] = [];
  readonly #appendFiles: AppendFile[] = [];
  readonly #others: readonly OtherFile[];
  #files: readonly ChangingFile[] | undefined;

  private constructor(fs: FileSystem, others: ExtraFileListing) {
    this.#fs = fs;
    this.#others = others.map(({ local, stat }) => ({ path: local, mark: markOf(stat) }));
  }

  /**
   * Returns the witnesses of a survey whose cut is shipped. Any change of `others` must be sure to
   * show in a modification time. Returns undefined if a database is missing or recycles its WALs.
   */
  static of(fs: FileSystem, { cut, databases, others }: Survey): Witnesses | undefined {
    const witnesses = new Witnesses(fs, others);
    for (const database of databases) {
      const part = cut.databases.get(database.name);
      if (part?.manifest === undefined || database.wals.hasRecycled) return undefined;
      const { name, inode, size } = part.manifest;
      const manifest = { path: `${database.location.path}/${name}`, ino: Number(inode), size };
      witnesses.#appendFiles.push(manifest);

      const newest = part.wals.findLast((wal) => wal.size > 0);
      for (const wal of part.wals) {
        const file = database.wals.get(wal.number);
        // A checkpoint has made it obsolete, or the master has deleted it.
        if (file === undefined || file.gone) continue;
        const path = `${database.wals.directory}/${walFileName(wal.number)}`;
        const mark = markOfWal(file);
        // A final WAL is no longer measured, so its permissions may be unknown.
        const isLive = wal === newest && !file.final;
        if (isLive) witnesses.#live.push({ database, file, path, mark, size: wal.size });
        else witnesses.#appendFiles.push({ path, ino: mark.ino, size: wal.size });
      }
    }

    // Only its directory shows a new WAL, or a new CURRENT.
    const listed = new Set(others.map(({ local }) => local));
    const directories = directoriesOf(databases.map(({ location }) => location));
    const areListed = directories.every((directory) => listed.has(directory));
    return databases.length > 0 && areListed ? witnesses : undefined;
  }

  /** Returns all witnesses, as the same array each time. */
  get files(): readonly ChangingFile[] {
    this.#files ??= [
      ...[...this.#live, ...this.#appendFiles].map(({ path }) => ({ path, onlyGrows: true })),
      ...this.#others.map(({ path }) => ({ path, onlyGrows: false })),
    ];
    return this.#files;
  }

  /** Returns true if no witness has changed since the last cut. */
  areUnchanged(): boolean {
    return this.#live.every((wal) => this.#sizeOf(wal) === wal.size) && this.areOthersUnchanged();
  }

  /**
   * Finds a new cut, and returns the WALs that have grown since the last one, with their new sizes.
   * Returns undefined if anything else has changed. The witnesses must then not be used again.
   */
  takeCut(): LiveWal[] | undefined {
    const grown = this.measureWals();
    // These come last. If they are still unchanged, they were so at the instant of the WALs' sizes.
    return grown !== undefined && this.areOthersUnchanged() ? grown : undefined;
  }

  /**
   * Measures the live WALs in turn, until all that follow the last grown one are unchanged. All
   * sizes then held when that one was measured. Returns the grown WALs, or undefined if there was
   * no such instant, or a WAL has changed in another way.
   */
  measureWals(): LiveWal[] | undefined {
    const live = this.#live;
    const grown: LiveWal[] = [];
    for (let count = 0, left = live.length; left > 0; count++) {
      const wal = live[count % live.length];
      assert(wal !== undefined, "a short round measures a WAL that is no witness");
      const size = this.#sizeOf(wal);
      if (size === undefined || size < wal.size) return undefined;
      if (count >= PASSES_MAX * live.length) return undefined;

      left = size === wal.size ? left - 1 : live.length - 1;
      if (size > wal.size && !grown.includes(wal)) grown.push(wal);
      wal.size = size;
    }
    return grown;
  }

  /** Returns true if all witnesses but the live WALs are as the survey has found them. */
  areOthersUnchanged(): boolean {
    for (const { path, ino, size } of this.#appendFiles) {
      const now = this.#fs.markNow(path);
      if (now?.size !== size || now.ino !== ino) return false;
    }
    for (const { path, mark } of this.#others) {
      if (!isUntouched(mark, this.#fs.markNow(path))) return false;
    }
    return true;
  }

  /** Returns the size of a WAL, or undefined if it is gone, replaced, or has other permissions. */
  #sizeOf({ path, mark }: LiveWal): number | undefined {
    const now = this.#fs.markNow(path);
    return isSameFile(mark, now) ? now.size : undefined;
  }
}

/** Returns a mark with the WAL's inode, and with the permissions and owner that the log gets. */
function markOfWal({ inode, access: { permissions = 0, owner } }: WalFile): FileMark {
  const { uid = -1, gid = -1 } = owner ?? {};
  return { ino: Number(inode), mode: permissions, uid, gid, size: 0, mtimeMs: 0 };
}
