import type { Command } from "commander";
import type { CommandContext, CommonOptions } from "./command-context.ts";
import type { BackupCreateOptions } from "./commands/backup-command.ts";
import type { BootstrapOptions } from "./commands/bootstrap-command.ts";
import { backupName, backupSelector, wholeNumber } from "./option-parsers.ts";

type Invoke = (
  options: CommonOptions,
  work: (context: CommandContext) => Promise<number>,
) => Promise<void>;

const commands = () => import("./commands/backup-command.ts");

export function addBackup(program: Command, invoke: Invoke): void {
  const backup = program
    .command("backup")
    .summary("keep copies in a second bucket")
    .description(
      "Manages the backups in `backup.bucket`. Only `create` needs the cluster's bucket. `metamaster restore --backup` restores a backup, and `metamaster drill --backup` starts the master on it.",
    );
  backup
    .command("create")
    .summary("back up the newest state")
    .description(
      "Copies the state at one slot from the cluster's bucket. The first run of each hour then deletes the backups that have expired, and so does a run that finds the store full. It uploads only what the newest backup and killed runs lack, and reads each object that it reuses once a week. It contacts no member. Several runs at once are safe: one without options waits up to a minute for the one before it.",
    )
    .option("--name <name>", "keep the backup under this name until it is deleted", backupName)
    .option("--slot <slot>", "back up this earlier slot of the log; needs --name", wholeNumber)
    .option("--verify", "read all objects that it reuses, and repair the damaged ones")
    .action((options: CommonOptions & BackupCreateOptions) =>
      invoke(options, async (context) => (await commands()).backupCreateCommand(context, options)),
    );
  backup
    .command("list")
    .summary("list the backups")
    .description(
      "Lists the backups, oldest first. An ID is the timeline and the slot. Each recovery from these backups begins a timeline. The time is that of the slot.",
    )
    .action((options: CommonOptions) =>
      invoke(options, async (context) => (await commands()).backupListCommand(context)),
    );
  backup
    .command("delete")
    .summary("delete a backup")
    .description(
      "Deletes a name, so that only `backup.keep` keeps its slot. With an ID it deletes a backup without a name. Then it deletes the objects that no backup needs, unless a run is in progress. It refuses to delete the last complete backup.",
    )
    .argument("<backup>", "a name or an ID", backupSelector)
    .action((selector: string, options: CommonOptions) =>
      invoke(options, async (context) => (await commands()).backupDeleteCommand(context, selector)),
    );
  backup
    .command("verify")
    .summary("read the backups and compare their digests")
    .description("Reads every object of all backups, or of one. It changes nothing.")
    .argument("[backup]", "a name, an ID or latest", backupSelector)
    .action((selector: string | undefined, options: CommonOptions) =>
      invoke(options, async (context) => (await commands()).backupVerifyCommand(context, selector)),
    );
}

export function addBootstrap(program: Command, invoke: Invoke): void {
  program
    .command("bootstrap")
    .summary("found the cluster from a backup or from another cluster")
    .description(
      "Founds the cluster in an empty prefix, and restores its first state into `dataDirectory`: a backup, or without --backup the source in `bootstrap.from`. The first `metamaster run` on this machine uploads it. Backups then continue in the same prefix.\n\nIt never replaces a file or a cluster. After an interruption, run it again to continue. See docs/operations/recovery.md.",
    )
    .option("--backup <backup>", "restore a backup: its name, its ID or latest", backupSelector)
    .action((options: CommonOptions & BootstrapOptions) =>
      invoke(options, async (context) =>
        (await import("./commands/bootstrap-command.ts")).bootstrapCommand(context, options),
      ),
    );
}
