import type { Logger } from "../../base/logger.ts";
import { LibraryServer } from "./library-server.ts";
import { parseSyncRequest, type SyncRequest } from "./sync-request.ts";
import { SyncedFiles, type SyncedFile, type SyncedFilesDeps } from "./synced-files.ts";

/** One sync call of the master, and where its file is. */
export type Sync = SyncedFile & Pick<SyncRequest, "kind" | "pid" | "inode">;

export interface SyncListenerDeps extends SyncedFilesDeps {
  readonly logger: Logger;
  /**
   * The master's sync returns when this resolves. `sync` is undefined if the master has synced all
   * files, as with `syncfs`.
   */
  readonly onSync: (sync: Sync | undefined, signal: AbortSignal) => Promise<void> | void;
}

/**
 * Creates the server to which the preloaded library reports the master's syncs. It locates the file
 * of each sync, and lets the sync return once `onSync` resolves. The server doesn't listen yet.
 */
export function createSyncListener(socket: string, deps: SyncListenerDeps): LibraryServer {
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
