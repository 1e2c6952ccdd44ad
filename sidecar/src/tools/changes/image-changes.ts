import { databaseOf, walNumberOf } from "../../log/format/database-name.ts";
import type { EntryHeader, ImagePath } from "../../log/format/entry.ts";
import { databaseNames, databaseWith, type ImageState } from "../../log/format/image-state.ts";
import type { Image } from "../../log/format/image.ts";
import type { EffectiveEntry } from "../../replica/disk/image-builder.ts";
import type { Change } from "./change.ts";
import { isSelected, type ChangeFilter } from "./change-filter.ts";
import { DatabaseChanges, pathOfDatabase, type FileOperation } from "./database-changes.ts";

/** A group of entries that has taken effect. */
export interface Group {
  readonly entries: readonly EffectiveEntry[];
  /** Of its last entry. */
  readonly header: EntryHeader;
  /** After the group. */
  readonly image: Image;
  readonly isShown: boolean;
}

/** Follows all databases that the filter selects. */
export class ImageChanges {
  readonly #filter: ChangeFilter;
  readonly #databases = new Map<string, DatabaseChanges>();
  /** The names in the filter that no database or column family has had so far. */
  readonly #unseen: { readonly databases: Set<string>; readonly columnFamilies: Set<string> };

  constructor(filter: ChangeFilter, image: ImageState) {
    this.#filter = filter;
    this.#unseen = {
      databases: new Set(filter.databases),
      columnFamilies: new Set(filter.columnFamilies),
    };
    for (const name of databaseNames(image).filter((each) => this.#selects(each)))
      this.#databases.set(name, new DatabaseChanges(name, filter, image.files));
  }

  get databases(): string[] {
    return [...this.#databases.keys()].map(pathOfDatabase);
  }

  /** Such as `database meta`: probably a mistake in the filter. */
  get unknownNames(): string[] {
    for (const [name, database] of this.#databases) this.#see(name, database);
    return [
      ...[...this.#unseen.databases].map((name) => `database ${name}`),
      ...[...this.#unseen.columnFamilies].map((name) => `column family ${name}`),
    ];
  }

  needs(file: ImagePath): boolean {
    return this.#selects(databaseOf(file));
  }

  /** Takes the next bytes of a file of the first image. A database's WALs must come in order. */
  async load(file: ImagePath, bytes: Uint8Array): Promise<void> {
    const database = this.#database(databaseOf(file));
    if (walNumberOf(file) === undefined) database.readManifest(file, bytes);
    else await database.readWal(file, bytes).next();
  }

  async *read(group: Group, signal: AbortSignal): AsyncGenerator<Change[], void, void> {
    const databases = this.#begin(group);
    for await (const { file, bytes } of this.#appends(group, "manifest", signal))
      this.#database(databaseOf(file)).readManifest(file, bytes);
    const drops = [...databases.values()].flatMap((database) => database.drops());
    if (drops.length > 0) yield drops;
    for await (const { file, bytes } of this.#appends(group, "wal", signal))
      yield* this.#database(databaseOf(file)).readWal(file, bytes);
    const gaps: Change[] = [];
    for (const [name, database] of databases) {
      gaps.push(...database.end(() => Number(group.image.state().sequences.get(name) ?? 0)));
      if (database.isEmpty) this.#databases.delete(name);
    }
    if (gaps.length > 0) yield gaps;
  }

  #begin({ entries, header, image, isShown }: Group): Map<string, DatabaseChanges> {
    const all = entries.flatMap(({ entry }) =>
      entry.operations.filter((each): each is FileOperation => "file" in each),
    );
    const isReplacing = all.some(
      ({ type, file }) =>
        type === "remove" && databaseWith(file) !== undefined && image.files.has(file),
    );
    const { slot, wallTimeMs } = header;
    const databases = new Map<string, DatabaseChanges>();
    for (const [name, operations] of Map.groupBy(all, ({ file }) => databaseOf(file))) {
      if (!this.#selects(name)) continue;
      const database = this.#database(name);
      this.#see(name, database);
      database.begin({ slot, wallTimeMs, operations, files: image.files, isReplacing, isShown });
      databases.set(name, database);
    }
    return databases;
  }

  async *#appends(
    { entries }: Group,
    type: "manifest" | "wal",
    signal: AbortSignal,
  ): AsyncGenerator<{ readonly file: ImagePath; readonly bytes: Uint8Array }, void, void> {
    const isWanted = (file: ImagePath): boolean =>
      this.needs(file) && (walNumberOf(file) !== undefined) === (type === "wal");
    for (const effective of entries) {
      if (!effective.entry.operations.some((each) => each.type === "append" && isWanted(each.file)))
        continue;
      for (const operation of (await effective.load(signal)).operations)
        if (operation.type === "append" && isWanted(operation.file)) yield operation;
    }
  }

  #see(name: string, database: DatabaseChanges): void {
    this.#unseen.databases.delete(pathOfDatabase(name));
    if (this.#unseen.columnFamilies.size === 0) return;
    for (const family of database.columnFamilies) this.#unseen.columnFamilies.delete(family.name);
  }

  #selects(name: string): boolean {
    const { databases } = this.#filter;
    return name !== "" && (databases === undefined || isSelected(databases, pathOfDatabase(name)));
  }

  #database(name: string): DatabaseChanges {
    const database =
      this.#databases.get(name) ?? new DatabaseChanges(name, this.#filter, new Map());
    this.#databases.set(name, database);
    return database;
  }
}
