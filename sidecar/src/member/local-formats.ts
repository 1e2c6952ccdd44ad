import { hasCode } from "../base/errors.ts";
import { FileTail, type FileTailDeps } from "./tail/file-tail.ts";
import { ENTRY_BODY_BYTES_MAX } from "../log/format/entry.ts";
import type { LocalFolders } from "../replica/disk/files/local-folders.ts";
import { StateStore } from "../replica/disk/local-state.ts";

/**
 * Checks the format versions of the state file and the tail, and throws `FormatTooNew` (invalid) if
 * a newer MetaMaster has used the data directory. Other errors are ignored. The check runs before
 * the member changes anything, so these two versions also protect all other files there.
 */
export async function checkLocalFormats(folders: LocalFolders, deps: FileTailDeps): Promise<void> {
  const tail = new FileTail(folders, ENTRY_BODY_BYTES_MAX, deps);
  for (const check of [() => new StateStore(deps.fs, folders).checkVersion(), () => tail.id()]) {
    // The member reports and repairs everything else once it runs.
    await check().catch((error: unknown) => {
      if (hasCode(error, "FormatTooNew")) throw error;
    });
  }
}
