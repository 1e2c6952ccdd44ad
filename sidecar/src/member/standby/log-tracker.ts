import type { Position, ReadEntry } from "../../log/format/entry.ts";
import { Image, isAboutObjects } from "../../log/format/image.ts";
import type { ImageState } from "../../log/format/image-state.ts";
import type { LogReader } from "../../log/log-types.ts";
import type { Downloads, Follower } from "../../replica/follow/follower.ts";
import type { Reconciled } from "../../replica/reconcile/reconciled.ts";

/**
 * How a standby tracks the log: it applies every entry, or only reads them if its disk is ahead of
 * the log.
 */
export interface LogTracker {
  readonly reconciled: Reconciled["state"];
  /** See `Reconciled`. */
  readonly mayBeClone?: boolean;
  /** The last entry that was read. A claim would follow it. */
  readonly end: Position;
  readonly epoch: number;
  readonly image: ImageState;
  /** The log has new entries that this disk can't apply: compare them again. */
  readonly stale: boolean;
  /** See `Follower`. Undefined if the disk has writes that are not durable. */
  readonly generation: number | undefined;
  /** Undefined if the disk applies no entries. */
  readonly downloads?: Downloads;
  /** The new entries in order; empty: the end of the log has not moved. */
  poll(signal: AbortSignal): Promise<readonly ReadEntry[]>;
  save(): Promise<void>;
  /** Called after this member's claim. Returns the image that the master will open. */
  prepareForOpen(claim: Position, epoch: number, signal: AbortSignal): Promise<ImageState>;
}

export class FollowingTracker implements LogTracker {
  readonly reconciled: "Empty" | "Following";
  readonly #follower: Follower;

  constructor(reconciled: "Empty" | "Following", follower: Follower) {
    this.reconciled = reconciled;
    this.#follower = follower;
  }

  get end(): Position {
    return this.#follower.seen;
  }

  get epoch(): number {
    return this.#follower.image.epoch;
  }

  get image(): ImageState {
    return this.#follower.image;
  }

  get stale(): boolean {
    return false;
  }

  get generation(): number | undefined {
    return this.#follower.generation;
  }

  get downloads(): Downloads {
    return this.#follower.downloads;
  }

  poll(signal: AbortSignal): Promise<readonly ReadEntry[]> {
    return this.#follower.poll(signal);
  }

  save(): Promise<void> {
    return this.#follower.save();
  }

  prepareForOpen(claim: Position, epoch: number, signal: AbortSignal): Promise<ImageState> {
    return this.#follower.prepareForOpen(claim, epoch, signal);
  }
}

function changesImage({ header }: ReadEntry): boolean {
  return (
    header.kind === "claim" ||
    ((header.kind === "wal" || header.kind === "checkpoint") && !header.more)
  );
}

export type PrepareAhead = (
  image: ImageState,
  claim: Position,
  epoch: number,
  signal: AbortSignal,
) => Promise<ImageState>;

/**
 * For `Ahead` and `Adoptable`: applies nothing, because the disk holds writes that the log lacks.
 */
export class AheadTracker implements LogTracker {
  readonly reconciled: "Ahead" | "Adoptable";
  readonly mayBeClone: boolean;
  readonly generation = undefined;
  readonly #reader: LogReader;
  readonly #image: ImageState;
  readonly #prepareForOpen: PrepareAhead;
  /** After the image. Those inside an unfinished group take effect with the claim. */
  readonly #aboutObjects: ReadEntry[] = [];
  /** Read, but not returned yet because of an error. */
  readonly #entries: ReadEntry[] = [];
  #end: Position;
  #stale = false;

  constructor(
    reconciled: "Ahead" | "Adoptable",
    image: ImageState,
    reader: LogReader,
    prepareForOpen: PrepareAhead,
    mayBeClone = false,
  ) {
    this.mayBeClone = mayBeClone;
    this.reconciled = reconciled;
    this.#reader = reader;
    this.#image = image;
    this.#prepareForOpen = prepareForOpen;
    this.#end = image.position;
  }

  get end(): Position {
    return this.#end;
  }

  get epoch(): number {
    return this.#image.epoch;
  }

  get image(): ImageState {
    return this.#image;
  }

  get stale(): boolean {
    return this.#stale;
  }

  async poll(signal: AbortSignal): Promise<readonly ReadEntry[]> {
    const entries = this.#entries;
    // After the image there may be an unfinished group of our own epoch, which our claim voids, and
    // entries without data. Any other entry means that another member has written.
    for (;;) {
      const entry = await this.#reader.next(this.#end, signal);
      if (entry === undefined) return entries.splice(0);
      entries.push(entry);
      this.#end = entry.position;
      if (isAboutObjects(entry.header.kind)) this.#aboutObjects.push(entry);
      if (changesImage(entry) || entry.header.epoch !== this.#image.epoch) {
        this.#stale = true;
        return entries.splice(0);
      }
    }
  }

  async save(): Promise<void> {
    // Nothing was applied.
  }

  prepareForOpen(claim: Position, epoch: number, signal: AbortSignal): Promise<ImageState> {
    const image = new Image(this.#image);
    for (const entry of this.#aboutObjects) image.push(entry);
    return this.#prepareForOpen(image.state(), claim, epoch, signal);
  }
}
