import { leave, type LeavePlan, type LeaveResult } from "../../../runtime/app/leave/leave.ts";
import { openStore } from "../../../runtime/app/store.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";

/** The parsed options of `metamaster leave`. */
export interface LeaveOptions {
  readonly yes?: boolean;
  readonly namespaceUid?: string;
}

/** The settings that the plan and the result refer to. */
interface Subject {
  readonly cluster: string;
  readonly member: string;
  readonly bucket: string;
  readonly dataDirectory: string;
}

/**
 * Runs `metamaster leave`, and returns its exit code. Without `--yes` it only prints its plan. With
 * `--yes` it prepares the data directory for a master without MetaMaster, and ends the cluster.
 */
export async function leaveCommand(
  context: CommandContext,
  { yes = false, namespaceUid }: LeaveOptions,
): Promise<number> {
  const { console, system, logger, signal } = context;
  const { config } = await context.config();
  const { cluster, member, dataDirectory } = config;
  const subject = { cluster, member, bucket: config.bucket.url, dataDirectory };

  const confirm = (plan: LeavePlan): boolean => {
    const text = planText(plan, subject);
    if (yes) {
      console.note(text);
    } else {
      const nextStep = "Nothing was changed. To carry out this plan, run: metamaster leave --yes";
      console.result({ plan, ...subject }, () => `${text}\n${nextStep}`);
    }
    return yes;
  };

  const progress = context.progress();
  const deps = {
    config,
    system,
    logger,
    progress,
    namespaceUid,
    openStore: () => openStore(config, system, logger),
  };
  const result = await leave(deps, confirm, signal).finally(() => progress.end());
  if (result !== undefined) {
    console.result({ ...result, ...subject }, () => resultText(result, subject));
  }
  return exitCodes.ok.code;
}

/** Describes what the command has found, and what it will do. */
function planText(plan: LeavePlan, { cluster, bucket, dataDirectory }: Subject): string {
  const cleanUp = `  - remove MetaMaster's own files from ${dataDirectory}, except any quarantine`;
  if (plan.action === "CleanUp") {
    return [
      `The databases in ${dataDirectory} belong to no cluster. The plan is to:`,
      cleanUp,
    ].join("\n");
  }
  if (plan.action === "Finish") {
    return [
      `This member has ended the cluster ${cluster} at ${plan.ended.at}. The plan is to:`,
      cleanUp,
    ].join("\n");
  }

  const isOnDisk = plan.source === "Disk";
  return [
    isOnDisk
      ? "This member was the last primary, so it has the newest data. The plan is to:"
      : "The log in the bucket has the newest data. The plan is to:",
    isOnDisk
      ? `  - check the files in ${dataDirectory}, and keep them`
      : `  - bring ${dataDirectory} to the end of the log, at slot ${plan.slot}`,
    `  - end the cluster ${cluster} in ${bucket}, so that no member can run it again`,
    cleanUp,
  ].join("\n");
}

/** Describes what the data directory has now, and what to do next. */
function resultText(result: LeaveResult, { cluster, bucket, dataDirectory }: Subject): string {
  const lines =
    result.outcome === "Left"
      ? [
          `The cluster ${cluster} has ended. You can still restore from ${bucket} and from its backups.`,
          `Start your master without MetaMaster on ${dataDirectory}, which has the newest data.`,
        ]
      : [
          `${dataDirectory} has not joined a cluster. Its databases are unchanged, and your master can open them.`,
          `No cluster was ended. If ${bucket} holds one, it is unchanged and may have newer data.`,
        ];

  lines.push(...result.databases.map((path) => `  database: ${path}`));
  if (result.databases.length === 0) lines.push("The cluster has never had a database.");
  if (result.quarantines.length > 0) {
    lines.push("These quarantines have data that the log lacked. They stay until you delete them:");
    lines.push(...result.quarantines.map((path) => `  ${path}`));
  }
  return lines.join("\n");
}
