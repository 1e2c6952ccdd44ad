import type { FileHandle, FileMark, FileStat } from "../../../base/file-system.ts";
import { HookedFileSystem } from "./hooked-file-system.ts";

const SECOND_NS = 1_000_000_000n;

/** Records modification times in whole seconds, so that changes often have the same one. */
export class CoarseFileSystem extends HookedFileSystem {
  override async stat(path: string): Promise<FileStat | undefined> {
    const stat = await super.stat(path);
    return stat === undefined ? undefined : coarse(stat);
  }

  override markNow(path: string): FileMark | undefined {
    const mark = super.markNow(path);
    if (mark === undefined) return undefined;
    const { size, ino, mode, uid, gid, mtimeMs } = mark;
    return { size, ino, mode, uid, gid, mtimeMs: 1000 * Math.floor(mtimeMs / 1000) };
  }

  override async open(...call: Parameters<HookedFileSystem["open"]>): Promise<FileHandle> {
    const handle = await super.open(...call);
    return {
      read: (...read) => handle.read(...read),
      readNow: (...read) => handle.readNow(...read),
      write: (...write) => handle.write(...write),
      truncate: (size) => handle.truncate(size),
      sync: () => handle.sync(),
      stat: async () => coarse(await handle.stat()),
      close: () => handle.close(),
    };
  }
}

function coarse(stat: FileStat): FileStat {
  return { ...stat, modifiedNs: stat.modifiedNs - (stat.modifiedNs % SECOND_NS) };
}
