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

export interface UiOptions extends CommonOptions {
  readonly since: Moment;
  readonly port?: number;
  /** For the kubectl plugin, which serves the page itself. */
  readonly feed?: FeedRequest;
}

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
    console.result({ url: server.url }, () => `Open ${server.url}\nCtrl-C ends it.`);
    // It only ends with Ctrl-C.
    await session.follow(sinceWallMs, signal).catch(() => server.close());
    return exitCodes.ok.code;
  } finally {
    await history.store.once.close();
  }
}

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

async function backupsOf(context: CommandContext, config: Config): Promise<BackupsView> {
  if (config.backup === undefined) return { backups: [], note: "The setting `backup` is not set." };
  const { store, prefix } = await openBackupPrefix(config, context);
  try {
    const all =
      (await (await openBackups(prefix, context.signal))?.summaries(context.signal)) ?? [];
    const backups = all.flatMap(({ id, time, names }) =>
      time === undefined ? [] : [{ timeMs: Date.parse(time), text: [id, ...names].join(", ") }],
    );
    const unreadable = all.length - backups.length;
    return { backups, note: unreadable === 0 ? "" : `${unreadable} can't be read.` };
  } finally {
    await store.once.close();
  }
}
