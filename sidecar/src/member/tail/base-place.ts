import type { Clock } from "../../base/clock.ts";
import { isUntouched } from "../../base/file-mark.ts";
import type { FileMark, FileSystem } from "../../base/file-system.ts";
import { baseBytes, basePath, type TailBase } from "./tail-base.ts";
import { tailError } from "./tail-sectors.ts";

/** After this time, a further change of a folder shows in its time on any file system. */
const SETTLED_MS = 2100;
/** Reading the ID at each write would slow the writes down. */
const ID_CHECK_MS = 1000;
const ONE_BYTE = new Uint8Array(1);

export interface BasePlaceDeps {
  readonly fs: FileSystem;
  readonly clock: Clock;
}

/**
 * Notices that an open base file was removed, replaced or truncated, or has lost its ID.
 *
 * It avoids a `stat` of the file while the folder is unchanged. After each `stat`, Linux 6.13 and
 * later give the next write a new time. On ext4 without a journal, its sync then also writes the
 * inode, and takes half as long again.
 *
 * The calls run in the main thread. Each write repeats them, so the kernel has the answers in
 * memory. If a hanging disk blocks them anyway, this member also stops answering pings. That makes
 * the others replace it, as a write that never ends would.
 */
export class BasePlace {
  readonly #base: TailBase;
  readonly #ino: number;
  readonly #deps: BasePlaceDeps;
  /** The folder's last mark, and the monotonic time at which it was first seen. */
  #seen: { readonly mark: FileMark; readonly sinceMs: number } | undefined;
  /** A settled mark of the folder, after which the file was found in it. */
  #trusted: FileMark | undefined;
  #idCheckedMs: number;

  constructor(base: TailBase, inode: bigint, deps: BasePlaceDeps) {
    this.#base = base;
    this.#ino = Number(inode);
    this.#deps = deps;
    this.#idCheckedMs = deps.clock.monotonicMs();
  }

  /** Throws `TailRefused` unless the file still has its name and its length. */
  check(): void {
    if (this.#isKept()) return;
    throw tailError("TailRefused", this.#base.folder, "was removed, replaced or truncated");
  }

  /** Returns whether it is time to call `checkId`. */
  get isIdCheckDue(): boolean {
    return this.#deps.clock.monotonicMs() - this.#idCheckedMs >= ID_CHECK_MS;
  }

  /** Throws `TailRefused` if the ID was overwritten. No takeover could use any later piece. */
  async checkId(): Promise<void> {
    this.#idCheckedMs = this.#deps.clock.monotonicMs();
    if (await this.#base.hasId()) return;
    throw tailError("TailRefused", this.#base.folder, "has lost its ID");
  }

  #isKept(): boolean {
    const { fs, clock } = this.#deps;
    const { folder, handle, identity } = this.#base;
    const mark = fs.markNow(folder);
    if (mark === undefined) return false;
    if (this.#trusted !== undefined && isUntouched(this.#trusted, mark)) {
      return handle.readNow(ONE_BYTE, baseBytes(identity) - 1) === 1;
    }

    const nowMs = clock.monotonicMs();
    if (this.#seen === undefined || !isUntouched(this.#seen.mark, mark)) {
      this.#seen = { mark, sinceMs: nowMs };
    }
    const file = fs.markNow(basePath(folder));
    const isKept = file?.ino === this.#ino && file.size === baseBytes(identity);
    if (isKept && nowMs - this.#seen.sinceMs >= SETTLED_MS) this.#trusted = mark;
    return isKept;
  }
}
