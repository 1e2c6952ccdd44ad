import { databaseOf, walNumberOf } from "../../log/format/database-name.ts";
import type { EntryHeader, ReplicatedPath } from "../../log/format/entry.ts";
import { databaseNames, databaseOfCurrentFile, type FileSet } from "../../log/format/file-set.ts";
import type { MutableFileSet } from "../../log/format/mutable-file-set.ts";
import type { EffectiveEntry } from "../../replica/disk/file-set-builder.ts";
import type { Change } from "./change.ts";
import { isSelected, type ChangeFilter } from "./change-filter.ts";
import { DatabaseChanges, pathOfDatabase, type FileOperation } from "./database-changes.ts";

/** One or more log entries that have taken effect together. */
export interface Group {
  readonly entries: readonly EffectiveEntry[];
  /** The header of the last entry. */
  readonly header: EntryHeader;
  /** The file set after the group. */
  readonly fileSet: MutableFileSet;
  /** Whether the stream shows the group's changes. False before the start of the stream. */
  readonly isShown: boolean;
}

/**
 * Turns log entries into changes, with one `DatabaseChanges` for each database that the filter
 * selects.
 */
export class FileSetChanges {
  readonly #filter: ChangeFilter;
  readonly #databases = new Map<string, DatabaseChanges>();
  /** The names in the filter that no database or column family has had so far. */
  readonly #unseen: { readonly databases: Set<string>; readonly columnFamilies: Set<string> };

  constructor(filter: ChangeFilter, fileSet: FileSet) {
    this.#filter = filter;
    this.#unseen = {
      databases: new Set(filter.databases),
      columnFamilies: new Set(filter.columnFamilies),
    };
    for (const name of databaseNames(fileSet).filter((each) => this.#selects(each))) {
      this.#databases.set(name, new DatabaseChanges(name, filter, fileSet.files));
    }
  }

  /** Returns the paths of the current databases that the filter selects. */
  get databases(): string[] {
    return [...this.#databases.keys()].map(pathOfDatabase);
  }

  /**
   * Returns the names in the filter that nothing has matched so far, like `database meta`. They are
   * probably mistakes. It first marks the current databases and column families as seen.
   */
  get unknownNames(): string[] {
    for (const [name, database] of this.#databases) this.#markSeen(name, database);
    return [
      ...[...this.#unseen.databases].map((name) => `database ${name}`),
      ...[...this.#unseen.columnFamilies].map((name) => `column family ${name}`),
    ];
  }

  /** Whether the file belongs to a database that the filter selects. */
  needs(file: ReplicatedPath): boolean {
    return this.#selects(databaseOf(file));
  }

  /**
   * Reads the next bytes of a WAL or MANIFEST from the starting snapshot. This builds up state, and
   * produces no changes. A database's WALs must come in order.
   */
  async load(file: ReplicatedPath, bytes: Uint8Array): Promise<void> {
    const database = this.#getOrAddDatabase(databaseOf(file));
    if (walNumberOf(file) === undefined) database.readManifest(file, bytes);
    else await database.readWal(file, bytes).next();
  }

  /**
   * Applies a group of entries to the selected databases, and yields its changes in batches: first
   * dropped column families, then rows, then gaps. Yields nothing unless `group.isShown`.
   */
  async *read(group: Group, signal: AbortSignal): AsyncGenerator<Change[], void, void> {
    const databases = this.#begin(group);
    for await (const { file, bytes } of this.#appends(group, "manifest", signal)) {
      this.#getOrAddDatabase(databaseOf(file)).readManifest(file, bytes);
    }
    const drops = [...databases.values()].flatMap((database) => database.beginOutput());
    if (drops.length > 0) yield drops;

    for await (const { file, bytes } of this.#appends(group, "wal", signal)) {
      yield* this.#getOrAddDatabase(databaseOf(file)).readWal(file, bytes);
    }

    const gaps: Change[] = [];
    for (const [name, database] of databases) {
      gaps.push(...database.end(() => Number(group.fileSet.state().sequences.get(name) ?? 0)));
      if (database.isEmpty) this.#databases.delete(name);
    }
    if (gaps.length > 0) yield gaps;
  }

  /**
   * Starts the group in each selected database whose files it changes, and returns these databases
   * by name.
   */
  #begin({ entries, header, fileSet, isShown }: Group): Map<string, DatabaseChanges> {
    const all = entries.flatMap(({ entry }) =>
      entry.operations.filter((each): each is FileOperation => "file" in each),
    );
    const isReplacing = all.some(
      ({ type, file }) =>
        type === "remove" && databaseOfCurrentFile(file) !== undefined && fileSet.files.has(file),
    );

    const { slot, wallTimeMs } = header;
    const databases = new Map<string, DatabaseChanges>();
    for (const [name, operations] of Map.groupBy(all, ({ file }) => databaseOf(file))) {
      if (!this.#selects(name)) continue;
      const database = this.#getOrAddDatabase(name);
      this.#markSeen(name, database);
      database.begin({ slot, wallTimeMs, operations, files: fileSet.files, isReplacing, isShown });
      databases.set(name, database);
    }
    return databases;
  }

  /**
   * Yields the group's appends to the MANIFESTs, or to the WALs, of the selected databases. For a
   * large group this may read entries from the bucket again.
   */
  async *#appends(
    { entries }: Group,
    type: "manifest" | "wal",
    signal: AbortSignal,
  ): AsyncGenerator<{ readonly file: ReplicatedPath; readonly bytes: Uint8Array }, void, void> {
    const isWanted = (file: ReplicatedPath): boolean =>
      this.needs(file) && (walNumberOf(file) !== undefined) === (type === "wal");
    for (const effective of entries) {
      if (
        !effective.entry.operations.some((each) => each.type === "append" && isWanted(each.file))
      ) {
        continue;
      }
      for (const operation of (await effective.load(signal)).operations) {
        if (operation.type === "append" && isWanted(operation.file)) yield operation;
      }
    }
  }

  /**
   * Removes a database and its column families from the filter's names that are still unmatched.
   */
  #markSeen(name: string, database: DatabaseChanges): void {
    this.#unseen.databases.delete(pathOfDatabase(name));
    if (this.#unseen.columnFamilies.size === 0) return;
    for (const family of database.columnFamilies) this.#unseen.columnFamilies.delete(family.name);
  }

  /**
   * Whether the filter selects the database with this name. False for "", which stands for extra
   * files.
   */
  #selects(name: string): boolean {
    const { databases } = this.#filter;
    return name !== "" && (databases === undefined || isSelected(databases, pathOfDatabase(name)));
  }

  /** Returns the decoder of a database, and creates and registers it if there is none yet. */
  #getOrAddDatabase(name: string): DatabaseChanges {
    const database =
      this.#databases.get(name) ?? new DatabaseChanges(name, this.#filter, new Map());
    this.#databases.set(name, database);
    return database;
  }
}
