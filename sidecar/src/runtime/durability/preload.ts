import { existsSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { MetaMasterError } from "../../base/errors.ts";

/** The path of the library that holds syncs. `make build` compiles it from sidecar/native/. */
export const SYNC_LIBRARY = fileURLToPath(new URL("sync-barrier.so", import.meta.url));
/** The path of the wrapper that delays the master's commands in a pod (sidecar/native/hold.c). */
export const HOLD_PROGRAM = fileURLToPath(new URL("hold", import.meta.url));

export interface SyncPaths {
  readonly library: string;
  /** The sidecar's Unix socket. */
  readonly socket: string;
}

/**
 * Builds the environment that loads our library into the master, so that its syncs reach the
 * sidecar. Keeps the libraries that the user preloads.
 */
export function withSyncLibrary(
  env: NodeJS.ProcessEnv,
  { library, socket }: SyncPaths,
): NodeJS.ProcessEnv {
  const { LD_PRELOAD: preloaded = "" } = env;
  return {
    ...env,
    LD_PRELOAD: preloaded === "" ? library : `${library}:${preloaded}`,
    METAMASTER_SYNC: socket,
  };
}

/**
 * Returns why the library can't be preloaded, as a phrase to follow its path, or else undefined.
 */
export function syncLibraryFault(library: string): string | undefined {
  if (!existsSync(library)) return "is missing: `make build` found no C compiler";
  return /[\s:]/.test(library)
    ? "can't be preloaded, because its path has a space or a colon"
    : undefined;
}

/**
 * Throws `NativeCodeMissing` if the library was not built or can't be preloaded from its path. The
 * message gives `setting` as the reason why the library is needed.
 */
export function checkSyncLibrary(library: string, setting = "durability: OnSync"): void {
  const problem = syncLibraryFault(library);
  if (problem === undefined) return;
  throw new MetaMasterError(
    "NativeCodeMissing",
    `\`${setting}\` needs ${library}, which ${problem}.`,
    { details: { library } },
  );
}
