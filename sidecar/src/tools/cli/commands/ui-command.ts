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
 * that the page suggests get the same `--config` and `--set` as this one.
 */
function sourceOf(
  context: CommandContext,
  config: Config,
  history: History,
  feed: Feed,
  options: UiOptions,
): UiSource {
  const settings = [
    ...(options.config === undefined ? [] : ["--config", options.config]),
    ...(options.set ?? []).flatMap((each) => ["--set", each]),
  ];
  return {
    name: history.cluster.name,
    place: history.store.retrying.url,
    feed,
    members: async (timeline, log) =>
      membersView(await statusWithMembers(config), history.cluster.uid, timeline, log),
    backups: () => backupsOf(context, config),
    undoRefusal: async () => undoRefusal(config),
    command: (name, words) => ["metamaster", name, ...words, ...settings],
  };
}

/**
 * Reads the list of backups for the page. Adds a note if some are unreadable or `backup` isn't set.
 */
async function backupsOf(context: CommandContext, config: Config): Promise<BackupsView> {
  if (config.backup === undefined) return { backups: [], note: "The setting `backup` is not set." };
  const { store, prefix } = await openBackupPrefix(config, context);
  try {
    const backupStore = await openBackups(prefix, context.signal);
    const all = (await backupStore?.summaries(context.signal)) ?? [];
    const backups = all.flatMap(({ id, time, names }) =>
      time === undefined ? [] : [{ timeMs: Date.parse(time), text: [id, ...names].join(", ") }],
    );
    const unreadable = all.length - backups.length;
    return { backups, note: unreadable === 0 ? "" : `${unreadable} can't be read.` };
  } finally {
    await store.once.close();
  }
}
