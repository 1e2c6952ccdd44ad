import { MetaMasterError } from "../../base/errors.ts";
import type { ReplicatedPath, Operation, Position, ReadEntry } from "../../log/format/entry.ts";
import { oldestSlotNeeded } from "../../log/format/mutable-file-set.ts";
import type { Base, FileSet } from "../../log/format/file-set.ts";
import { EntryStream } from "../../log/entry-stream.ts";
import { FileSetBuilder, type EffectiveEntry } from "../disk/file-set-builder.ts";
import { isBeyond, isReached, type RestoreTarget, type ReplayStart } from "./restore-target.ts";
import type { ReplicaDeps } from "../disk/replica-deps.ts";

/** Receives the bytes of append operations, in order. */
export interface AppendSink {
  append(file: ReplicatedPath, offset: number, bytes: Uint8Array): Promise<void>;
}

/**
 * Rebuilds the file set at a restore's target, and its WALs and MANIFESTs, from the log. The start
 * file set, usually a snapshot, has only the sizes of these files. Their first bytes may be in
 * objects of their own (the base), and the rest is in earlier entries. So the replay reads the log
 * once, from the oldest slot that such a file needs to the target. It passes the appended bytes to
 * the sink, and applies the entries after the start file set.
 *
 * A group is a series of entries that take effect together. The bytes of an open group are passed
 * on at once, although a claim may still discard the group. That does no harm, because later bytes
 * overwrite them, or they are beyond the end of the file. Only if a group recreates an existing
 * file do its bytes wait until the group takes effect.
 */
export class LogReplay {
  readonly #replica: ReplicaDeps;
  /** Undefined if only the file set is needed. */
  readonly #sink: AppendSink | undefined;
  readonly #start: FileSet;
  readonly #intact: ReadonlySet<ReplicatedPath>;
  readonly #target: RestoreTarget;
  readonly #builder: FileSetBuilder;
  /** How many bytes of each append file are known, from the sink or from its base object. */
  readonly #covered = new Map<ReplicatedPath, number>();
  /** Existing files that an open group recreates. */
  readonly #recreated = new Set<ReplicatedPath>();
  #seen: Position;

  constructor(
    replica: ReplicaDeps,
    sink: AppendSink | undefined,
    { fileSet: start, intact = new Set() }: ReplayStart,
    target: RestoreTarget,
  ) {
    this.#replica = replica;
    this.#sink = sink;
    this.#seen = start.position;
    this.#start = start;
    this.#intact = intact;
    this.#target = target;
    this.#builder = new FileSetBuilder(replica, start);
    for (const [path, { kind }] of start.files) {
      if (kind === "append") this.#covered.set(path, this.#knownSize(path));
    }
  }

  /**
   * Returns how many bytes at the start of a file need not come from log entries: all that the
   * start file set has if the file is intact on the disk, and otherwise those that are stored in
   * objects of their own.
   */
  #knownSize(path: ReplicatedPath): number {
    const file = this.#start.files.get(path);
    if (file?.kind !== "append") return 0;
    return this.#intact.has(path) ? file.size : (file.base?.size ?? 0);
  }

  /**
   * Replays the log into the sink, and returns the file set at the target. Throws `LogGap`,
   * `ChainBroken` and `ImageIncomplete` (corrupt), and `TargetNotReached` (invalid).
   */
  async run(signal: AbortSignal): Promise<FileSet> {
    await this.#replayBefore(signal);
    this.#recreated.clear();
    await this.#replayAfter(signal);

    const fileSet = this.#builder.fileSet.state();
    if (this.#target.kind === "slot" && this.#seen.slot < this.#target.slot) {
      throw new MetaMasterError(
        "TargetNotReached",
        `The log ends at slot ${this.#seen.slot}, before slot ${this.#target.slot}.`,
        { details: { slot: this.#seen.slot } },
      );
    }
    if (this.#sink !== undefined) this.#checkCovered(fileSet);
    return fileSet;
  }

  /**
   * Reads the entries up to the start file set, and passes the bytes of its WALs and MANIFESTs to
   * the sink. Does nothing without a sink.
   */
  async #replayBefore(signal: AbortSignal): Promise<void> {
    const { reader, clock, progress } = this.#replica;
    const { position } = this.#start;
    const files = new Map([...this.#start.files].filter(([path]) => !this.#intact.has(path)));
    const oldest = oldestSlotNeeded({ position, files });
    if (this.#sink === undefined || oldest > position.slot) return;

    const first = await reader.read(oldest, signal);
    if (first === undefined) throw logGapError(oldest, position.slot);
    const stream = new EntryStream(reader, clock, {
      slot: oldest - 1,
      chain: first.header.previous,
    });

    for (let slot = oldest; slot <= position.slot; slot++) {
      const entry = await stream.next(signal);
      if (entry === undefined) throw logGapError(slot, position.slot);
      if (entry.header.kind === "claim") this.#recreated.clear();
      for (const operation of entry.operations) {
        if (operation.type !== "append") continue;
        const file = files.get(operation.file);
        if (file?.kind !== "append" || slot < file.firstSlot) continue;
        // A group that recreates the file here was discarded, or the file would have a later
        // `firstSlot`.
        if (!this.#markIfRecreated(operation)) await this.#append(operation, file.base?.size ?? 0);
      }
      progress.report("log", slot - oldest + 1, position.slot - oldest + 1);
    }
    checkChain(stream.position, position);
  }

  /**
   * Applies the entries after the start file set, up to the target or the end of the log, and
   * passes their appended bytes to the sink.
   */
  async #replayAfter(signal: AbortSignal): Promise<void> {
    const { reader, clock } = this.#replica;
    const stream = new EntryStream(reader, clock, this.#start.position);
    // Read no further than the target, because damage after it may be the reason for the restore.
    let entry: ReadEntry | undefined;
    while (!isReached(this.#target, stream.position, entry?.header)) {
      entry = await stream.next(signal);
      if (entry === undefined) return;
      if (isBeyond(this.#target, entry)) return;

      const effective = this.#builder.push(entry);
      this.#seen = entry.position;
      const { kind } = entry.header;
      if (kind === "claim") this.#recreated.clear();
      const isGroupOpen = effective.length === 0;
      for (const operation of entry.operations) {
        if (operation.type !== "append") continue;
        const isHeldBack = isGroupOpen
          ? this.#markIfRecreated(operation)
          : this.#recreated.has(operation.file);
        if (isHeldBack) continue;
        await this.#append(operation, this.#knownSize(operation.file));
      }
      if (kind === "wal" || kind === "checkpoint") await this.#appendRecreated(effective, signal);
    }
  }

  /**
   * Marks the file as recreated by the open group if this append restarts an existing file at
   * offset 0. Returns whether the file is marked, now or from before.
   */
  #markIfRecreated({ file, offset }: AppendOperation): boolean {
    if (offset === 0 && (this.#covered.get(file) ?? 0) > 0) this.#recreated.add(file);
    return this.#recreated.has(file);
  }

  /**
   * Passes the bytes of recreated files, which were held back, to the sink once their group has
   * taken effect, and clears the marks. `effective` has the group's entries, or none while it is
   * open.
   */
  async #appendRecreated(effective: readonly EffectiveEntry[], signal: AbortSignal): Promise<void> {
    if (effective.length === 0 || this.#recreated.size === 0) return;
    for (const effect of effective) {
      const hasHeldBackBytes = effect.entry.operations.some(
        (each) => each.type === "append" && this.#recreated.has(each.file),
      );
      if (!hasHeldBackBytes) continue;
      for (const operation of (await effect.load(signal)).operations) {
        if (operation.type === "append" && this.#recreated.has(operation.file)) {
          await this.#append(operation, 0);
        }
      }
    }
    this.#recreated.clear();
  }

  /**
   * Passes an append to the sink, if there is one, and records how much of the file is known.
   * Throws `ImageIncomplete` if the append would leave a hole.
   */
  async #append({ file, offset, bytes }: AppendOperation, baseSize: number): Promise<void> {
    if (this.#sink === undefined) return;
    const covered = this.#covered.get(file) ?? 0;
    if (offset > covered) throw missingBytesError(file, covered, offset);
    // Offset 0 starts a new file of that name.
    this.#covered.set(file, Math.max(offset === 0 ? 0 : baseSize, offset + bytes.length));
    await this.#sink.append(file, offset, bytes);
  }

  /**
   * Throws `ImageIncomplete` if the replay lacks bytes of one of the file set's WALs or MANIFESTs.
   */
  #checkCovered(fileSet: FileSet): void {
    for (const [path, file] of fileSet.files) {
      const covered = this.#covered.get(path) ?? 0;
      if (file.kind === "append" && covered < file.size) {
        throw missingBytesError(path, covered, file.size);
      }
    }
  }
}

/**
 * Returns the WALs and MANIFESTs of the start file set that have a base, which means that their
 * first bytes are in objects of their own. Leaves out files that are intact on the disk.
 */
export function basesOf({
  fileSet,
  intact,
}: ReplayStart): { readonly path: ReplicatedPath; readonly base: Base }[] {
  return [...fileSet.files].flatMap(([path, file]) =>
    file.kind === "append" && file.base !== undefined && intact?.has(path) !== true
      ? [{ path, base: file.base }]
      : [],
  );
}

type AppendOperation = Extract<Operation, { type: "append" }>;

/** Throws `ChainBroken` if the position in the log differs from the one that the snapshot has. */
function checkChain(found: Position, wanted: Position): void {
  if (found.slot === wanted.slot && found.chain === wanted.chain) return;
  throw new MetaMasterError(
    "ChainBroken",
    `The log entry in slot ${found.slot} is not the one that the snapshot refers to.`,
    {
      hint: "Another program wrote or restored objects in the bucket. Run `metamaster verify`.",
      details: { slot: found.slot, found: found.chain, wanted: wanted.chain },
    },
  );
}

/** Builds the error for a missing entry that the snapshot at slot `end` needs. */
function logGapError(slot: number, end: number): MetaMasterError {
  return new MetaMasterError(
    "LogGap",
    `The log entry in slot ${slot} is missing, but the snapshot at slot ${end} needs it.`,
    {
      hint: "Restore the object from the bucket's versions, or restore from another snapshot.",
      details: { slot },
    },
  );
}

/** Builds the error for a range of a file's bytes that the log lacks. */
function missingBytesError(path: ReplicatedPath, from: number, to: number): MetaMasterError {
  return new MetaMasterError(
    "ImageIncomplete",
    `The log lacks the bytes ${from} to ${to} of ${path}.`,
    {
      hint: "Run `metamaster verify`. If no objects were deleted from the bucket, please report this.",
      details: { file: path, from, to },
    },
  );
}
