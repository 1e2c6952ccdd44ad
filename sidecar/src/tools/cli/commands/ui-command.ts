import { resolve } from "node:path";
import { messageOf } from "../../../base/errors.ts";
import { MemberRecords } from "../../../log/member-records.ts";
import type { BackupSummary, ListedBackup } from "../../../replica/restore/backup-store.ts";
import { openBackupPrefix } from "../../../runtime/app/open-backups.ts";
import { changesDeps } from "../../changes/changes-deps.ts";
import { openHistory, type History } from "../../../runtime/app/open-history.ts";
import type { LoadedConfig } from "../../../runtime/config/load-config.ts";
import { openBackups } from "../../../replica/restore/backup-prefix.ts";
import { undoRefusal } from "../../../replica/undo/undo-refusal.ts";
import { logFeed } from "../../ui/log-feed.ts";
import { UiSession, type UiSource } from "../../ui/ui-session.ts";
import type { BackupsView, Feed, FeedRequest } from "../../ui/ui-types.ts";
import type { CommandContext, CommonOptions } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";
import { pastWallMs, type Moment } from "../option-parsers.ts";
import { membersView } from "../ui-members.ts";
import { statusWithMembers } from "./member-command.ts";

type Config = LoadedConfig["config"];

/** The parsed options of `metamaster ui`. */
export interface UiOptions extends CommonOptions {
  readonly since: Moment;
  readonly port?: number;
  /** A request for the page's data from the kubectl plugin, which serves the page itself. */
  readonly feed?: FeedRequest;
}

/**
 * Runs `metamaster ui`: serves the read-only web page until the command is interrupted, and returns
 * the exit code. With `--feed` it only prints the requested data as JSON.
 */
export async function uiCommand(context: CommandContext, options: UiOptions): Promise<number> {
  const { system, logger, signal, console } = context;
  const sinceWallMs = pastWallMs("--since", options.since, system.clock.wallMs());
  const { config } = await context.config();
  const history = await openHistory(config, system, logger, signal);
  try {
    const feed = logFeed({
      clock: system.clock,
      open: (progress) => changesDeps(history, { system, logger, progress }),
      storeError: () => history.store.problems.list()[0]?.message,
    });
    if (options.feed !== undefined) {
      await feed(
        options.feed,
        (message) => console.result(message, () => JSON.stringify(message)),
        signal,
      );
      return exitCodes.ok.code;
    }

    const session = new UiSession(sourceOf(context, config, history, feed, options), system.clock);
    const [{ serveUi }, { page }] = await Promise.all([
      import("../../ui/ui-server.ts"),
      import("../../ui/page.ts"),
    ]);
    const server = await serveUi({ session, page }, options.port ?? 0);
    console.result({ url: server.url }, () => `Open ${server.url}\nPress Ctrl-C to stop.`);
    // `follow` runs until Ctrl-C, and then rejects.
    await session.follow(sinceWallMs, signal).catch(() => server.close());
    return exitCodes.ok.code;
  } finally {
    await history.store.once.close();
  }
}

/**
 * Builds the object through which the page reads the log, the members and the backups. The commands
 * that the page suggests get this one's configuration file and `--set`, and work in any directory.
 */
function sourceOf(
  context: CommandContext,
  config: Config,
  history: History,
  feed: Feed,
  options: UiOptions,
): UiSource {
  const settings = [
    "--config",
    resolve(context.configSource.file),
    ...(options.set ?? []).flatMap((each) => ["--set", each]),
  ];
  const summaries = new Map<string, BackupSummary>();
  return {
    name: history.cluster.name,
    place: history.store.retrying.url,
    feed,
    members: async (timeline, log) =>
      membersView(await statusOf(context, config, history), history.cluster.uid, timeline, log),
    backups: () => backupsOf(context, config, summaries),
    undoRefusal: async () => undoRefusal(config),
    command: (name, words) => ["metamaster", name, ...words, ...settings],
  };
}

/**
 * Returns the status of the member on this machine, with the list of all members. If that member
 * doesn't answer, the list comes from the bucket, and `ownError` says why.
 */
async function statusOf(
  { system: { clock }, signal }: CommandContext,
  config: Config,
  { store, cluster }: History,
): Promise<Record<string, unknown>> {
  try {
    return await statusWithMembers(config);
  } catch (error) {
    // This command is no member, so all records are those of others.
    const records = new MemberRecords({
      bucket: store.once,
      clock,
      cluster: cluster.uid,
      member: "",
    });
    const stored = await records.readOthers(signal);
    if (stored.length === 0) throw error;
    const { member } = config;
    const members = stored.map((each) =>
      each.name === member ? { ...each, isSilent: true } : each,
    );
    return { member, members, ownError: messageOf(error) };
  }
}

/**
 * Lists the backups for the page, with a note if some are unreadable or `backup` isn't set. It adds
 * what it reads to `summaries`, so that it downloads each readable backup only once.
 */
async function backupsOf(
  context: CommandContext,
  config: Config,
  summaries: Map<string, BackupSummary>,
): Promise<BackupsView> {
  if (config.backup === undefined) return { backups: [], note: "The setting `backup` is not set." };
  const { signal } = context;
  const { store, prefix } = await openBackupPrefix(config, context);
  try {
    const backupStore = await openBackups(prefix, signal);
    if (backupStore === undefined) return { backups: [], note: "" };

    const listed = await backupStore.listExpected(signal);
    const unknown = listed.filter((each) => summaries.get(versionOf(each))?.time === undefined);
    for await (const [each, snapshot] of backupStore.readEach(unknown, signal)) {
      if (snapshot === undefined) continue;
      summaries.set(versionOf(each), backupStore.summaryOf(each, snapshot));
    }
    return backupsView(listed.flatMap((each) => summaries.get(versionOf(each)) ?? []));
  } finally {
    await store.once.close();
  }
}

function versionOf({ key, modifiedMs }: ListedBackup): string {
  return `${key} ${modifiedMs}`;
}

/** Converts the summaries of the stored objects to one row for each backup, with all its names. */
function backupsView(all: readonly BackupSummary[]): BackupsView {
  const readable = all.filter(({ time }) => time !== undefined);
  const backups = [...Map.groupBy(readable, ({ id }) => id)].map(([id, same]) => ({
    timeMs: Date.parse(same[0]?.time ?? ""),
    text: [id, ...same.flatMap(({ names }) => names)].join(", "),
  }));
  const unreadable = all.length - readable.length;
  return {
    backups: backups.toSorted((a, b) => a.timeMs - b.timeMs),
    note: unreadable === 0 ? "" : `${unreadable} can't be read.`,
  };
}
