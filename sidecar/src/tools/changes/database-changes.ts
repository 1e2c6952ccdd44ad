import { databasePath, walNumberOf } from "../../log/format/database-name.ts";
import type { ReplicatedPath, Operation } from "../../log/format/entry.ts";
import type { ReplicatedFile } from "../../log/format/file-set.ts";
import { parseCurrent } from "../../rocksdb/file-names.ts";
import type { ColumnFamilyState } from "../../rocksdb/manifest-state.ts";
import { fifoFamilies, filteredFamilies } from "../../rocksdb/options-file.ts";
import { SlotOutput, type PreparedTransaction } from "./batch-decoder.ts";
import type { Change, GapReason } from "./change.ts";
import { isSelected, type ChangeFilter } from "./change-filter.ts";
import { ManifestChanges, type NewTableFindings } from "./manifest-changes.ts";
import { SlotRows, type ChangeOrigin } from "./slot-rows.ts";
import { WalChanges } from "./wal-changes.ts";
import { isCovered } from "./wal-coverage.ts";

export type FileOperation = Extract<Operation, { readonly file: ReplicatedPath }>;

/** One database's part of a group: one or more log entries that take effect together. */
export interface DatabaseGroup {
  readonly slot: number;
  readonly wallTimeMs: number;
  /** The operations on the database's files, without the bytes of appends. */
  readonly operations: readonly FileOperation[];
  /** All files after the group. */
  readonly files: ReadonlyMap<ReplicatedPath, ReplicatedFile>;
  /** The group replaces some database, as a restore in place does. */
  readonly isReplacing: boolean;
  /** Whether the stream shows the group's changes. False before the start of the stream. */
  readonly isShown: boolean;
}

/** What is known while a group is read. */
interface OpenGroup {
  readonly origin: ChangeOrigin;
  readonly removed: readonly ReplicatedPath[];
  readonly files: DatabaseGroup["files"];
  readonly familiesBefore: readonly ColumnFamilyState[];
  readonly gap: GapReason | undefined;
  /**
   * What the group's new tables mean for the stream. Undefined if the group's rows are not shown.
   */
  readonly arrivals: NewTableFindings | undefined;
  output?: SlotOutput;
}

/**
 * Turns a database's name in the log into its path in the data directory, or "." for that directory
 * itself.
 */
export function pathOfDatabase(name: string): string {
  return databasePath(name) || ".";
}

/**
 * Turns the WALs and MANIFESTs of one database into changes. All of its state belongs to some file,
 * and is dropped when that file is removed. So a reader that starts at a cursor produces the same
 * changes as one that started earlier.
 *
 * For each group call `begin`, `readManifest`, `beginOutput`, `readWal` and `end`, in this order.
 */
export class DatabaseChanges {
  readonly #name: string;
  readonly #filter: ChangeFilter;
  readonly #wals = new Map<ReplicatedPath, WalChanges>();
  readonly #manifests = new Map<ReplicatedPath, ManifestChanges>();
  readonly #prepared = new Map<string, PreparedTransaction>();
  /** The MANIFEST that CURRENT names. */
  #current: ReplicatedPath | undefined;
  #group: OpenGroup | undefined;

  constructor(name: string, filter: ChangeFilter, files: DatabaseGroup["files"]) {
    this.#name = name;
    this.#filter = filter;
    this.#current = this.#currentIn(files);
  }

  /** Returns the column families in the current MANIFEST, or [] if there is none. */
  get columnFamilies(): readonly ColumnFamilyState[] {
    return [...(this.#manifest?.state.columnFamilies.values() ?? [])];
  }

  /** Whether no WAL and no MANIFEST of the database is tracked. */
  get isEmpty(): boolean {
    return this.#wals.size === 0 && this.#manifests.size === 0;
  }

  /** Returns the reader of the MANIFEST that CURRENT points to, if any of that file was read. */
  get #manifest(): ManifestChanges | undefined {
    return this.#manifests.get(this.#current ?? "");
  }

  /**
   * Starts to process a group of entries, and switches to the MANIFEST that is current after it. If
   * the group replaces or removes the database, this forgets the removed files, and the stream will
   * show a gap instead of rows.
   */
  begin({ slot, wallTimeMs, operations, files, isReplacing, isShown }: DatabaseGroup): void {
    const removed = operations.flatMap(({ type, file }) => (type === "remove" ? [file] : []));
    const before = this.#manifest;
    const touchesManifest = operations.some(({ file }) => !this.#wals.has(file));
    const familiesBefore = touchesManifest ? this.columnFamilies : [];
    const current = touchesManifest ? this.#currentIn(files) : this.#current;

    const isNew = current !== this.#current;
    const isRecreated = (file: ReplicatedPath): boolean =>
      file === `${this.#name}/CURRENT` || files.get(file)?.kind === "append";
    const isReplaced =
      removed.some(isRecreated) ||
      (isNew && this.#manifests.has(current ?? "")) ||
      (isNew && before === undefined && (isReplacing || !this.isEmpty));
    const reasonIfReplaced = current === undefined ? "removed" : "replaced";
    const gap = isReplaced ? reasonIfReplaced : undefined;
    const former = isNew ? (before ?? new ManifestChanges("")) : undefined;
    const arrivals = {
      gap: undefined,
      sequences: [],
      hasDroppedTables: false,
      compacted: new Set<string>(),
      compactedToNothing: new Set<string>(),
      former,
    };

    if (isReplaced) this.#forget(removed);
    this.#current = current;
    this.#group = {
      origin: { slot, wallTimeMs, database: pathOfDatabase(this.#name) },
      removed: isReplaced ? [] : removed,
      files,
      familiesBefore,
      gap: isShown ? gap : undefined,
      arrivals: isShown && !isReplaced ? arrivals : undefined,
    };
  }

  /**
   * Applies the next bytes of a MANIFEST. For the current one, it also notes the new tables that
   * may cause a gap in the open group.
   */
  readManifest(file: ReplicatedPath, bytes: Uint8Array): void {
    const manifest = this.#manifests.get(file) ?? new ManifestChanges(file);
    this.#manifests.set(file, manifest);
    manifest.read(bytes, file === this.#current ? this.#group?.arrivals : undefined);
  }

  /**
   * Sets up the output for the open group's rows, and returns a change for each selected column
   * family that the group has dropped. These come before the rows, because a new column family may
   * have the name of a dropped one. Does nothing and returns [] if the group's rows are not shown.
   */
  beginOutput(): Change[] {
    const group = this.#group;
    const families = this.#manifest?.state.columnFamilies;
    if (group?.arrivals === undefined || families === undefined) return [];
    group.output = new SlotOutput(new SlotRows(group.origin, this.#filter, families));
    if (!isSelected(this.#filter.ops, "dropColumnFamily")) return [];
    return group.familiesBefore
      .filter(({ id, name }) => !families.has(id) && isSelected(this.#filter.columnFamilies, name))
      .map(({ name }) => ({ op: "dropColumnFamily", ...group.origin, columnFamily: name }));
  }

  /**
   * Decodes the next bytes of a WAL, and yields their changes in batches. If no rows are being
   * shown, it yields nothing, but must still be iterated to update the WAL's state.
   */
  readWal(file: ReplicatedPath, bytes: Uint8Array): AsyncGenerator<Change[], void, void> {
    const wal = this.#wals.get(file) ?? new WalChanges(file, walNumberOf(file)!, this.#prepared);
    this.#wals.set(file, wal);
    return wal.read(bytes, this.#group?.output);
  }

  /**
   * Finishes the open group, and forgets the files that it removed. Returns a `gap` if the database
   * may have changed in a way that no row shows, and otherwise []. `lastInLog` returns the
   * database's last sequence number in the log.
   */
  end(lastInLog: () => number): Change[] {
    const group = this.#group!;
    this.#group = undefined;
    // `compacted` comes last, because a consumer that expires keys by itself may ignore that reason.
    const reason =
      group.gap ??
      group.arrivals?.gap ??
      this.#findWalGap(group, lastInLog) ??
      this.#findCompactionGap(group);
    this.#forget(group.removed);
    return reason === undefined ? [] : [{ op: "gap", ...group.origin, reason }];
  }

  /**
   * Returns `notInWal` if the group commits an unknown transaction, or adds tables with sequence
   * numbers that the WALs don't cover. Otherwise returns undefined.
   */
  #findWalGap({ arrivals, output }: OpenGroup, lastInLog: () => number): GapReason | undefined {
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

  /**
   * Returns `compacted` if the group drops tables, or compacts a column family that has a
   * compaction filter according to one of the database's OPTIONS files. A compaction without output
   * also counts if the column family uses FIFO compaction.
   */
  #findCompactionGap({ arrivals, files }: OpenGroup): GapReason | undefined {
    if (arrivals === undefined) return undefined;
    if (arrivals.hasDroppedTables) return "compacted";
    const compacted = new Set([...arrivals.compacted, ...arrivals.compactedToNothing]);
    if (compacted.size === 0) return undefined;

    for (const [path, file] of files) {
      if (!path.startsWith(`${this.#name}/OPTIONS-`)) continue;
      // An OPTIONS file above 4 MiB is not in the file set, so it may set any filter.
      if (file.kind !== "small") return "compacted";
      const families = filteredFamilies(file.bytes);
      if (families.some(({ name }) => compacted.has(name))) return "compacted";
      const fifo = fifoFamilies(file.bytes);
      if (fifo.some((name) => arrivals.compactedToNothing.has(name))) return "compacted";
    }
    return undefined;
  }

  /**
   * Drops the state of these WALs and MANIFESTs, and the transactions that were prepared in those
   * WALs.
   */
  #forget(files: readonly ReplicatedPath[]): void {
    for (const file of files) {
      const number = this.#wals.get(file)?.coverage.number;
      this.#wals.delete(file);
      this.#manifests.delete(file);
      if (number === undefined) continue;
      for (const [name, { wal }] of this.#prepared) if (wal === number) this.#prepared.delete(name);
    }
  }

  /**
   * Returns the path of the MANIFEST that the database's CURRENT file points to, or undefined
   * without that file.
   */
  #currentIn(files: DatabaseGroup["files"]): ReplicatedPath | undefined {
    const path = `${this.#name}/CURRENT`;
    const file = files.get(path);
    if (file?.kind !== "small") return undefined;
    return `${this.#name}/${parseCurrent(file.bytes, path).name}`;
  }
}
