import { InstanceLock, untilUnlocked } from "../base/system/instance-lock.ts";
import type { Logger } from "../base/logger.ts";
import { DirectoryLock } from "../replica/disk/directory-lock.ts";
import type { LocalFolders } from "../replica/disk/files/local-folders.ts";
import type { System } from "./system.ts";

const TRIES = 3;
const PAUSE_MS = 100;

export interface ClaimDirectoryDeps {
  readonly system: System;
  readonly logger: Logger;
  readonly folders: LocalFolders;
  readonly nonce: string;
  /**
   * Wait for another process to end instead of failing: a pod that was deleted by force may still
   * run while its successor starts with the same volume.
   */
  readonly waitsForOthers: boolean;
}

/** Makes this the only process on the data directory. Rejects with the signal's reason. */
export async function lockDirectory(
  { system, logger, folders, nonce, waitsForOthers }: ClaimDirectoryDeps,
  signal: AbortSignal,
): Promise<Pick<InstanceLock, "release">> {
  await system.fs.makeDirectory(folders.root);
  await system.fs.makeDirectory(folders.alive);
  for (let tries = 1; ; tries++) {
    const claimed = await InstanceLock.acquire(folders.alive, `${nonce}-${tries}`);
    if (claimed === "unsupported") {
      logger.warn(
        {},
        `${folders.alive} doesn't support sockets: another container with this volume would not be noticed`,
      );
      return { release: async () => undefined };
    }
    if (claimed !== "taken") return claimed;
    if (tries > TRIES) {
      const inUse = await DirectoryLock.inUse(system.fs, folders);
      if (!waitsForOthers) throw inUse;
      logger.warn({}, `${inUse.message} It may belong to a deleted pod; waiting for it to end.`);
      await untilUnlocked(folders.alive, signal);
    }
    // Two processes that start at the same moment refuse each other, so each waits a random time.
    await system.clock.sleep(PAUSE_MS * system.random.float(), signal);
  }
}
