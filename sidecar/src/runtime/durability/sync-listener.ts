import type { Logger } from "../../base/logger.ts";
import { LibraryServer } from "./library-server.ts";
import { parseSyncRequest, type SyncRequest } from "./sync-request.ts";
import { SyncedFiles, type SyncedFile, type SyncedFilesDeps } from "./synced-files.ts";

export type Sync = SyncedFile & Pick<SyncRequest, "kind" | "pid" | "inode">;

export interface SyncListenerDeps extends SyncedFilesDeps {
  readonly logger: Logger;
  /**
   * The master's sync returns when this resolves. `sync` is undefined if the master has synced all
   * files, as with `syncfs`.
   */
  readonly onSync: (sync: Sync | undefined, signal: AbortSignal) => Promise<void> | void;
}

/** A server for the syncs of a master that runs with the library (`withSyncLibrary`). */
export function syncListener(socket: string, deps: SyncListenerDeps): LibraryServer {
  const files = new SyncedFiles(deps);
  return new LibraryServer(socket, {
    logger: deps.logger,
    answer: async (question, signal) => {
      const request = parseSyncRequest(question);
      const sync = request && {
        ...(await files.identify(request)),
        kind: request.kind,
        pid: request.pid,
        inode: request.inode,
      };
      await deps.onSync(sync, signal);
      return "Continue";
    },
  });
}
