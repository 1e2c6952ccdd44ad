import { withDeadline } from "../../base/concurrency/deadline.ts";
import { messageOf } from "../../base/errors.ts";
import { openBackups } from "../../replica/restore/backup-prefix.ts";
import { openBackupPrefix } from "../../runtime/app/open-backups.ts";
import type { LoadedConfig } from "../../runtime/config/load-config.ts";
import type { CommandContext } from "./command-context.ts";

/** The time limit for each request. It is short, because a person is waiting for the status. */
const REQUEST_MS_MAX = 5000;
const READ_MS_MAX = 30_000;

/**
 * The field `backup` of `metamaster status`, which describes the newest backup. It is empty if the
 * backup store was read and has no backup.
 */
export interface BackupStatus {
  readonly id?: string | undefined;
  /** The time of the newest backup's state, ISO 8601. */
  readonly time?: string;
  readonly ageSeconds?: number;
  /** The UID of the cluster that made the backup. */
  readonly clusterUid?: string | undefined;
  /** Why the store or its newest backup can't be read. */
  readonly error?: string;
}

/**
 * Reads the ID and the age of the newest backup from the backup store. Never rejects: a failure, or
 * a timeout after 30 s, is returned in `error`.
 */
export async function readBackupStatus(
  config: LoadedConfig["config"],
  context: CommandContext,
): Promise<BackupStatus> {
  const { clock } = context.system;
  const read = async (signal: AbortSignal): Promise<BackupStatus> => {
    const { store, prefix } = await openBackupPrefix(config, context, REQUEST_MS_MAX);
    try {
      const backups = await openBackups(prefix, signal);
      const { id, time, clusterUid, error } = (await backups?.newest(signal)) ?? {};
      if (error !== undefined) return { id, error: `Can't read the newest backup: ${error}` };
      if (time === undefined) return {};
      return {
        id,
        time,
        clusterUid,
        ageSeconds: Math.max(0, clock.wallMs() - Date.parse(time)) / 1000,
      };
    } finally {
      await store.once.close();
    }
  };

  const deadline = { clock, ms: READ_MS_MAX, signal: context.signal, what: "the read" };
  return await withDeadline(deadline, read).catch((error: unknown) => ({
    error: `Can't read the backups' store: ${messageOf(error)} Check \`backup.bucket\`, and this command's credentials.`,
  }));
}
