import { MetaMasterError } from "../../base/errors.ts";
import { InstanceLock, untilUnlocked } from "../../base/system/instance-lock.ts";
import type { Logger } from "../../base/logger.ts";
import { runTask, type Task, type TaskDeps } from "../../base/concurrency/run-task.ts";
import type { LocalFolders } from "../../replica/disk/files/local-folders.ts";
import type { System } from "./system.ts";

const TRIES = 3;
const PAUSE_MS = 100;
const CHECK_MS = 1000;

export interface LockDirectoryDeps {
  readonly system: System;
  readonly logger: Logger;
  readonly folders: LocalFolders;
  /**
   * Whether to wait for the lock's holder to exit instead of failing. A pod that was deleted by
   * force may still run while its replacement starts with the same volume.
   */
  readonly waitsForOthers: boolean;
}

/**
 * Locks the data directory against other MetaMaster processes, and returns the lock for the caller
 * to release. Creates the lock's folder if needed. If another process holds the lock, it waits
 * (`waitsForOthers`) or throws `DirectoryInUse`. Throws `CopyUnfinished` if the directory has only
 * a part of the data from `metamaster copy-volumes`. Rejects with the signal's reason.
 */
export async function lockDirectory(
  deps: LockDirectoryDeps,
  signal: AbortSignal,
): Promise<InstanceLock> {
  const lock = await lockUnfinishedDirectory(deps, signal);
  try {
    const path = deps.folders.unfinishedCopy;
    if ((await deps.system.fs.stat(path)) === undefined) return lock;
    throw new MetaMasterError(
      "CopyUnfinished",
      `The data directory can't be used, because a copy into it has not finished: ${path} exists.`,
      { details: { path } },
    );
  } catch (error) {
    await lock.release();
    throw error;
  }
}

/** Like `lockDirectory`, but accepts an unfinished copy. Only the copying command may call it. */
export async function lockUnfinishedDirectory(
  { system, logger, folders, waitsForOthers }: LockDirectoryDeps,
  signal: AbortSignal,
): Promise<InstanceLock> {
  await system.fs.makeDirectory(folders.root);
  await system.fs.makeDirectory(folders.alive);

  for (let tries = 1; ; tries++) {
    const unique = Buffer.from(system.random.bytes(16)).toString("hex");
    const lock = await InstanceLock.acquire(folders.alive, `${process.pid}-${unique}`);
    if (lock !== "taken") return lock;
    if (tries > TRIES) {
      const inUse = await inUseError(system, folders);
      if (!waitsForOthers) throw inUse;
      logger.warn({}, `${inUse.message} It may belong to a deleted pod; waiting for it to exit.`);
      await untilUnlocked(folders.alive, signal);
    }
    // Two processes that start at the same moment refuse each other, so each waits a random time.
    await system.clock.sleep(PAUSE_MS * system.random.float(), signal);
  }
}

/**
 * Checks every second that the lock's folder still exists, until `signal` aborts. If the folder is
 * gone, it logs an error, calls `onRemoved` and returns. The API token and the retained WALs are
 * then usually gone too. Never rejects.
 */
export function watchLock(
  deps: TaskDeps & { readonly fs: System["fs"]; readonly folders: LocalFolders },
  signal: AbortSignal,
  onRemoved: (error: MetaMasterError) => void,
): Promise<void> {
  const { alive } = deps.folders;
  const task: Task = {
    source: "Disk",
    name: "check the lock of the data directory",
    work: async () => {
      if ((await deps.fs.stat(alive)) !== undefined) return undefined;
      const message = `${alive} was removed while this member ran, so the member stops.`;
      const error = new MetaMasterError("DirectoryRemoved", message);
      deps.logger.error({ err: error }, message);
      onRemoved(error);
      return "Done";
    },
    pause: CHECK_MS,
    beginsWithPause: true,
  };
  return runTask(task, deps, signal);
}

/**
 * Builds the `DirectoryInUse` error, with the PIDs of the processes that may hold the lock. The
 * name of each socket in the lock's folder starts with the PID that its process has in its own
 * container.
 */
async function inUseError({ fs }: System, folders: LocalFolders): Promise<MetaMasterError> {
  const pids = (await fs.list(folders.alive)).flatMap(
    ({ name }) => /^(\d+)-[0-9a-f]+$/.exec(name)?.[1] ?? [],
  );
  const who = pids.length === 0 ? "another process" : `process ${pids.join(" or ")}`;
  return new MetaMasterError("DirectoryInUse", `${folders.root} is used by ${who}.`, {
    details: { path: folders.alive },
  });
}
