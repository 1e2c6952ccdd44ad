import { hasCode, messageOf } from "../../../base/errors.ts";
import type { FileStat, FileSystem, Owner } from "../../../base/file-system.ts";
import type { Logger } from "../../../base/logger.ts";
import type { Access } from "../../../log/format/entry.ts";

/** New files have these permissions until their content and their owner are right. */
export const PRIVATE_FILE = 0o600;
export const PRIVATE_DIRECTORY = 0o700;

const ROOT_UID = 0;

/**
 * Gives files and directories the permissions and the owner that they have on the primary. Only
 * root may give a file to another user, so any other process remains the owner of its files.
 */
export class FileAccess {
  readonly #fs: FileSystem;
  readonly #logger: Logger;
  /** Owners that this process may not set. */
  readonly #denied = new Set<string>();

  constructor(fs: FileSystem, logger: Logger) {
    this.#fs = fs;
    this.#logger = logger;
  }

  /**
   * Sets the permissions and the owner of a file or directory, if it exists and they differ. A
   * denied change is no error, and at most logs a warning. An owner that was denied once is not
   * tried again.
   */
  async apply(path: string, access: Access): Promise<void> {
    const stat = await this.#fs.stat(path);
    if ((stat?.kind !== "file" && stat?.kind !== "directory") || this.matches(stat, access)) return;

    const { permissions = stat.permissions, owner } = access;
    if (owner !== undefined && !this.#isOwnerSetOrDenied(stat, owner)) {
      try {
        return await this.#fs.setAccess(path, permissions, owner);
      } catch (error) {
        if (!hasCode(error, "FileDenied")) throw error;
        this.#denied.add(keyOf(owner));
        // A member that isn't root runs as its master's user, so its files already have the right
        // owner. That user's uid may differ from machine to machine.
        if (stat.owner.uid === ROOT_UID) {
          this.#logger.warn(
            { path, ...owner, err: error },
            `This member can't change the owner of its files from root to user ${owner.uid} and group ${owner.gid}, who own them on the primary. A master that isn't root may fail to open them. Give the data directory to the master's user and run the member as that user, or grant the member CAP_CHOWN.`,
          );
        }
      }
    }

    const reachable = this.#fallbackPermissions(stat, permissions, owner);
    try {
      await this.#fs.setAccess(path, reachable);
    } catch (error) {
      if (!hasCode(error, "FileDenied")) throw error;
      this.#logger.warn(
        { path, permissions: reachable.toString(8) },
        `Can't set the permissions that the primary has: ${messageOf(error)}`,
      );
    }
  }

  /**
   * Returns whether a file has these permissions and this owner, as far as this process can set
   * them.
   */
  matches(stat: FileStat, { permissions = stat.permissions, owner }: Access): boolean {
    const expected = this.#fallbackPermissions(stat, permissions, owner);
    if ((stat.permissions & 0o777) !== (expected & 0o777)) return false;
    return owner === undefined || this.#isOwnerSetOrDenied(stat, owner);
  }

  /**
   * Returns the permissions for a file that keeps its current owner. If it has the wanted group but
   * another user, the group also gets the owner's permissions. The master may then reach the file
   * only through its group, as in a pod with `fsGroup`.
   */
  #fallbackPermissions(stat: FileStat, permissions: number, owner: Owner | undefined): number {
    const isForeign = owner !== undefined && !sameOwner(stat.owner, owner);
    if (!isForeign || stat.owner.gid !== owner.gid) return permissions;
    return permissions | ((permissions & 0o700) >> 3);
  }

  /**
   * Returns whether the file has this owner, or an earlier attempt to set this owner was denied.
   */
  #isOwnerSetOrDenied(stat: FileStat, owner: Owner): boolean {
    return sameOwner(stat.owner, owner) || this.#denied.has(keyOf(owner));
  }
}

/** Returns whether two owners have the same uid and gid, or both are undefined. */
export function sameOwner(left: Owner | undefined, right: Owner | undefined): boolean {
  return left?.uid === right?.uid && left?.gid === right?.gid;
}

function keyOf({ uid, gid }: Owner): string {
  return `${uid}:${gid}`;
}
