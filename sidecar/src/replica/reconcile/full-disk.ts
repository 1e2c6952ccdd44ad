import type { ImageState } from "../../log/format/image-state.ts";
import { comparePosition } from "../../log/log-positions.ts";
import { removeLinks } from "../disk/files/own-folders.ts";
import { imageAt } from "../restore/image-at.ts";
import { findRoom, removeReplaced, type Room } from "../restore/restore-room.ts";
import { replayFrom, type RestoreDeps } from "../restore/restore.ts";

const END = { kind: "end" } as const;

/**
 * Decides whether the end of the log fits on a full disk, without the files that the log has
 * replaced (docs/decisions/0080). It writes nothing, so it needs no free byte.
 */
export class FullDisk {
  readonly #deps: RestoreDeps;
  /** Kept, so that a member that waits for space reads each entry only once. */
  #end: ImageState | undefined;

  constructor(deps: RestoreDeps) {
    this.#deps = deps;
  }

  /** The room that a restore would make. Undefined: it would not help. */
  async room(signal: AbortSignal): Promise<Room | undefined> {
    const room = await this.#find(signal);
    if (room === undefined || room.replacedBytes === 0) return undefined;
    return room.needed <= room.free + room.replacedBytes ? room : undefined;
  }

  /**
   * For a restore that has failed before it could make room. No follower may use the disk. The
   * state may still name the removed files, which `rollBack` notices.
   */
  async makeRoom(signal: AbortSignal): Promise<void> {
    const room = await this.room(signal);
    if (room !== undefined) await removeReplaced(this.#deps.replica, room, signal);
  }

  /** Whether another restore would only repeat its downloads. */
  async isTooSmall(signal: AbortSignal): Promise<boolean> {
    const room = await this.#find(signal);
    return room !== undefined && room.needed > room.free + room.replacedBytes;
  }

  /** Undefined: the disk may have data that the log lacks. */
  async #find(signal: AbortSignal): Promise<Room | undefined> {
    const { replica, store } = this.#deps;
    const found = await store.read();
    if (found.found !== "state" || found.state.role === "primary") return undefined;
    const saved = found.state.image;
    if ((await comparePosition(replica.reader, saved.position, signal)) === "lost")
      return undefined;
    const end = await this.#readEnd(saved, signal);
    if (end.files.size === 0 || end.position.slot < saved.position.slot) return undefined;
    // A primary that was killed has left them. The log or a quarantine has their rows by now.
    await removeLinks(replica.fs, replica.folders);
    return await findRoom(replica, end, saved);
  }

  async #readEnd(saved: ImageState, signal: AbortSignal): Promise<ImageState> {
    const { replica, snapshots } = this.#deps;
    const image = this.#end;
    const { slot } = (image ?? saved).position;
    this.#end = undefined;
    this.#end =
      image === undefined || (await snapshots.list(signal, slot)).some((each) => each > slot)
        ? await imageAt(this.#deps, END, signal, { saved })
        : await replayFrom(replica, undefined, { image, errorIfTrimmed: undefined }, END, signal);
    return this.#end;
  }
}
