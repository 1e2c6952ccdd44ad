import type { Clock } from "../../base/clock.ts";
import { pause } from "../../base/concurrency/scope.ts";
import { messageOf } from "../../base/errors.ts";
import type { FileSystem } from "../../base/file-system.ts";
import type { Logger } from "../../base/logger.ts";
import type { Quarantines } from "../http/status-document.ts";
import type { RoleState } from "../../member/role-board.ts";
import { QuarantineFolder } from "../../replica/disk/files/quarantine-folder.ts";

const CHECK_MS = 2000;

export interface QuarantineWatchDeps {
  readonly clock: Clock;
  readonly fs: FileSystem;
  readonly logger: Logger;
  readonly served: {
    quarantines: Quarantines | undefined;
    readonly memberStatus: { readonly role: Pick<RoleState, "role">; readonly isAhead?: boolean };
  };
}

/**
 * Shows in the status what the quarantine directory holds. It lists the directory, because earlier
 * runs have added to it, and a person removes from it. Returns when `signal` aborts.
 */
export async function watchQuarantines(
  directory: string,
  { clock, fs, logger, served }: QuarantineWatchDeps,
  signal: AbortSignal,
): Promise<void> {
  const folder = new QuarantineFolder(fs, directory);
  let hasFailed = false;
  do {
    // Before the listing, because a member adds to the quarantine before it becomes a standby.
    const { role, isAhead = false } = served.memberStatus;
    const isComplete = role.role === "Standby" && !isAhead;
    try {
      served.quarantines = { ...(await folder.summary()), isComplete };
      hasFailed = false;
    } catch (error) {
      served.quarantines = undefined;
      if (!hasFailed)
        logger.warn({ err: error }, `Can't list the quarantines: ${messageOf(error)}`);
      hasFailed = true;
    }
  } while (await pause(clock, CHECK_MS, signal));
}
