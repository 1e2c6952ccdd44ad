import { databasePath, walNumberOf } from "../../log/format/database-name.ts";
import type { ImagePath, Operation } from "../../log/format/entry.ts";
import type { ImageFile } from "../../log/format/image-state.ts";
import { parseCurrent } from "../../rocksdb/file-names.ts";
import type { ColumnFamilyState } from "../../rocksdb/manifest-state.ts";
import { SlotOutput, type Prepared } from "./batch-decoder.ts";
import type { Change, GapReason } from "./change.ts";
import { isSelected, type ChangeFilter } from "./change-filter.ts";
import { ManifestChanges, type Arrivals } from "./manifest-changes.ts";
import { SlotRows, type Origin } from "./slot-rows.ts";
import { WalChanges } from "./wal-changes.ts";
import { isCovered } from "./wal-coverage.ts";

export type FileOperation = Extract<Operation, { readonly file: ImagePath }>;

/** A group of entries, as it concerns one database. */
export interface DatabaseGroup {
  readonly slot: number;
  readonly wallTimeMs: number;
  /** Without the bytes of appends. */
  readonly operations: readonly FileOperation[];
  /** The image after the group. */
  readonly files: ReadonlyMap<ImagePath, ImageFile>;
  /** The group replaces some database, as a restore in place does. */
  readonly isReplacing: boolean;
  /** False before the start of the stream. */
  readonly isShown: boolean;
}

/** What is known while a group is read. */
interface OpenGroup {
  readonly origin: Origin;
  readonly removed: readonly ImagePath[];
  readonly familiesBefore: readonly ColumnFamilyState[];
  readonly gap: GapReason | undefined;
  /** Undefined if the group's rows are not shown. */
  readonly arrivals: Arrivals | undefined;
  output?: SlotOutput;
}

export function pathOfDatabase(name: string): string {
  return databasePath(name) || ".";
}

/**
 * Follows the WALs and MANIFESTs of one database. All of its state belongs to a file of the image
 * and ends with that file. So a reader that starts at a cursor decides like one that passes it.
 *
 * For each group call `begin`, `readManifest`, `drops`, `readWal` and `end`, in this order.
 */
export class DatabaseChanges {
  readonly #name: string;
  readonly #filter: ChangeFilter;
  readonly #wals = new Map<ImagePath, WalChanges>();
  readonly #manifests = new Map<ImagePath, ManifestChanges>();
  readonly #prepared = new Map<string, Prepared>();
  /** The MANIFEST that CURRENT names. */
  #current: ImagePath | undefined;
  #group: OpenGroup | undefined;

  constructor(name: string, filter: ChangeFilter, files: DatabaseGroup["files"]) {
    this.#name = name;
    this.#filter = filter;
    this.#current = this.#currentIn(files);
  }

  get columnFamilies(): readonly ColumnFamilyState[] {
    return [...(this.#manifest?.state.columnFamilies.values() ?? [])];
  }

  get isEmpty(): boolean {
    return this.#wals.size === 0 && this.#manifests.size === 0;
  }

  get #manifest(): ManifestChanges | undefined {
    return this.#manifests.get(this.#current ?? "");
  }

  begin({ slot, wallTimeMs, operations, files, isReplacing, isShown }: DatabaseGroup): void {
    const removed = operations.flatMap(({ type, file }) => (type === "remove" ? [file] : []));
    const before = this.#manifest;
    const touchesManifest = operations.some(({ file }) => !this.#wals.has(file));
    const familiesBefore = touchesManifest ? this.columnFamilies : [];
    const current = touchesManifest ? this.#currentIn(files) : this.#current;
    const isNew = current !== this.#current;
    const isRecreated = (file: ImagePath): boolean =>
      file === `${this.#name}/CURRENT` || files.get(file)?.kind === "append";
    const isReplaced =
      removed.some(isRecreated) ||
      (isNew && this.#manifests.has(current ?? "")) ||
      (isNew && before === undefined && (isReplacing || !this.isEmpty));
    const gap = isReplaced ? (current === undefined ? "removed" : "replaced") : undefined;
    const former = isNew ? (before ?? new ManifestChanges("")) : undefined;
    if (isReplaced) this.#forget(removed);
    this.#current = current;
    this.#group = {
      origin: { slot, wallTimeMs, database: pathOfDatabase(this.#name) },
      removed: isReplaced ? [] : removed,
      familiesBefore,
      gap: isShown ? gap : undefined,
      arrivals: isShown && !isReplaced ? { gap: undefined, sequences: [], former } : undefined,
    };
  }

  readManifest(file: ImagePath, bytes: Uint8Array): void {
    const manifest = this.#manifests.get(file) ?? new ManifestChanges(file);
    this.#manifests.set(file, manifest);
    manifest.read(bytes, file === this.#current ? this.#group?.arrivals : undefined);
  }

  /** They come before the rows, because a new column family may have the name of a dropped one. */
  drops(): Change[] {
    const group = this.#group;
    const families = this.#manifest?.state.columnFamilies;
    if (group?.arrivals === undefined || families === undefined) return [];
    group.output = new SlotOutput(new SlotRows(group.origin, this.#filter, families));
    if (!isSelected(this.#filter.ops, "dropColumnFamily")) return [];
    return group.familiesBefore
      .filter(({ id, name }) => !families.has(id) && isSelected(this.#filter.columnFamilies, name))
      .map(({ name }) => ({ op: "dropColumnFamily", ...group.origin, columnFamily: name }));
  }

  readWal(file: ImagePath, bytes: Uint8Array): AsyncGenerator<Change[], void, void> {
    const wal = this.#wals.get(file) ?? new WalChanges(file, walNumberOf(file)!, this.#prepared);
    this.#wals.set(file, wal);
    return wal.read(bytes, this.#group?.output);
  }

  /** Returns the group's gap, if it has one. */
  end(lastInLog: () => number): Change[] {
    const group = this.#group!;
    this.#group = undefined;
    const reason = group.gap ?? group.arrivals?.gap ?? this.#unloggedRows(group, lastInLog);
    this.#forget(group.removed);
    return reason === undefined ? [] : [{ op: "gap", ...group.origin, reason }];
  }

  #unloggedRows({ arrivals, output }: OpenGroup, lastInLog: () => number): GapReason | undefined {
    if (output?.hasUnknownCommit === true) return "notInWal";
    if (arrivals === undefined || arrivals.sequences.length === 0) return undefined;
    const known = {
      wals: [...this.#wals.values()]
        .map(({ coverage }) => coverage)
        .toSorted((left, right) => left.number - right.number),
      ingested: this.#manifest?.ingested ?? [],
      lastInLog: lastInLog(),
    };
    return arrivals.sequences.every((each) => isCovered(each, known)) ? undefined : "notInWal";
  }

  #forget(files: readonly ImagePath[]): void {
    for (const file of files) {
      const number = this.#wals.get(file)?.coverage.number;
      this.#wals.delete(file);
      this.#manifests.delete(file);
      if (number === undefined) continue;
      for (const [name, { wal }] of this.#prepared) if (wal === number) this.#prepared.delete(name);
    }
  }

  #currentIn(files: DatabaseGroup["files"]): ImagePath | undefined {
    const path = `${this.#name}/CURRENT`;
    const file = files.get(path);
    if (file?.kind !== "small") return undefined;
    return `${this.#name}/${parseCurrent(file.bytes, path).name}`;
  }
}
