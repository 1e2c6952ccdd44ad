import { existsSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { MetaMasterError } from "../../base/errors.ts";

/** `make build` compiles them from sidecar/native/. */
export const SYNC_LIBRARY = fileURLToPath(new URL("sync-barrier.so", import.meta.url));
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

/** Says why the master can't load the library. Undefined if it can. */
export function syncLibraryFault(library: string): string | undefined {
  if (!existsSync(library)) return "is missing: `make build` found no C compiler";
  return /[\s:]/.test(library)
    ? "can't be preloaded, because its path has a space or a colon"
    : undefined;
}

/**
 * Throws `NativeCodeMissing` if the library was not built or can't be preloaded from its path.
 * `setting`: the one that needs it, for the error.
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
