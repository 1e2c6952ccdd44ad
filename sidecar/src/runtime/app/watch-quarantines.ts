import type { FileSystem } from "../../base/file-system.ts";
import { runTask, type TaskDeps } from "../../base/concurrency/run-task.ts";
import type { Quarantines } from "../../../../api/src/status.ts";
import type { MemberStatus } from "../../member/member-status.ts";
import { QuarantineFolder } from "../../replica/disk/files/quarantine-folder.ts";

const CHECK_MS = 2000;

export interface QuarantineWatchDeps extends TaskDeps {
  readonly fs: FileSystem;
  readonly served: {
    quarantines: Quarantines | undefined;
    readonly member: { readonly status: Pick<MemberStatus, "role" | "isAhead"> };
  };
}

/**
 * Keeps `served.quarantines` up to date with what the quarantine directory holds, for the status.
 * It polls the directory, because earlier runs have added to it and a person can delete from it.
 * Returns when `signal` aborts.
 */
export function watchQuarantines(
  directory: string,
  deps: QuarantineWatchDeps,
  signal: AbortSignal,
): Promise<void> {
  const { fs, served } = deps;
  const folder = new QuarantineFolder(fs, directory);
  const work = async (): Promise<void> => {
    // Read the role before the listing. A member adds to the quarantine before it becomes a
    // standby, so a later listing is complete.
    const { role, isAhead = false } = served.member.status;
    const isComplete = role.role === "Standby" && !isAhead;
    try {
      served.quarantines = { ...(await folder.summary()), isComplete };
    } catch (error) {
      served.quarantines = undefined;
      throw error;
    }
  };
  return runTask(
    { source: "Verification", name: "list the quarantines", work, pause: CHECK_MS },
    deps,
    signal,
  );
}
