import { undoRefusal } from "../../../sidecar/src/replica/undo/undo-refusal.ts";
import { serveUi } from "../../../sidecar/src/tools/ui/ui-server.ts";
import { UiSession, type UiSource } from "../../../sidecar/src/tools/ui/ui-session.ts";
import type {
  BackupsView,
  FeedMessage,
  MembersView,
} from "../../../sidecar/src/tools/ui/ui-types.ts";
import { pastWallMs, type Moment } from "../../../sidecar/src/tools/cli/option-parsers.ts";
import type { CommandContext } from "../command-context.ts";
import { Failure } from "../failure.ts";
import { findCluster } from "../find-cluster.ts";
import { linesFromPod, readerPod } from "../member-exec.ts";
import { Observer, type Observation } from "../observe.ts";
import { statusView, type Health, type StatusView } from "../status-view.ts";

/** The options of `ui`. Without `port`, a free port is used. */
export interface UiOptions {
  readonly since: Moment;
  readonly port?: number;
}

const levels: Readonly<Record<Health, MembersView["level"]>> = {
  Ready: "Good",
  Starting: "Good",
  Degraded: "Warning",
  NotDurable: "Bad",
  Down: "Bad",
  Unknown: "Unknown",
  AwaitingCutover: "Unknown",
};

/**
 * Serves the web UI for a cluster on this machine, prints its URL, and runs until the process is
 * interrupted.
 *
 * The server and its timeline stay on this machine, and a pod only reads the log for them. No pod
 * therefore opens a port, and the UI continues with another pod if the first one is replaced.
 */
export async function uiCommand(
  context: CommandContext,
  wanted: string | undefined,
  { since, port = 0 }: UiOptions,
): Promise<number> {
  const { clock } = context;
  const sinceWallMs = pastWallMs("--since", since, context.clock.wallMs());
  const api = await context.api();
  const { name } = (await findCluster(api, wanted)).metadata;

  const observer = new Observer(api, clock, name);
  let running: Promise<Observation> | undefined;
  // Concurrent callers share one observation.
  const observe = (): Promise<Observation> => {
    running ??= observer.observe().finally(() => {
      running = undefined;
    });
    return running;
  };

  const source: UiSource = {
    name,
    place: `in ${api.namespace}`,
    feed: async (request, onMessage, signal) => {
      const pod = readerPod(await observe());
      const args = ["ui", `--feed=${JSON.stringify(request)}`];
      for await (const line of linesFromPod({ api, clock }, pod, args, signal)) {
        onMessage(JSON.parse(line) as FeedMessage);
      }
    },
    members: async () => membersOf(statusView(await observe())),
    backups: async () => backupsOf(statusView(await observe())),
    undoRefusal: async () => undoRefusal((await findCluster(api, name)).spec),
    command: (command, options) => [
      "kubectl",
      "metamaster",
      command,
      name,
      ...options,
      ...api.flagWords,
    ],
  };

  const session = new UiSession(source, clock);
  const { page } = await import("../../../sidecar/src/tools/ui/page.ts");
  const { url } = await serveUi({ session, page }, port);
  context.printResult({ url }, () => `Open ${url}\nCtrl-C ends it.`);
  return await session.follow(sinceWallMs, new AbortController().signal);
}

/** Converts the status to what the web UI shows about the cluster's health and its members. */
function membersOf({
  health,
  summary,
  problems,
  members,
  primary,
  bucket,
}: StatusView): MembersView {
  return {
    level: levels[health],
    summary,
    problems: problems.map(({ message }) => message),
    rows: members.map(({ name, role, lagSeconds, slot, node }) => {
      const standbyLag = role === "Standby" ? lagSeconds : undefined;
      const lag = name === primary ? bucket.lagSeconds : standbyLag;
      return { name, role, lagSeconds: lag, slot, note: node };
    }),
  };
}

/**
 * Returns the backups for the web UI. That is only the last successful one, from the resource's
 * status, because members can't read the backup store. Throws if the operator has not reported on
 * the backups.
 */
function backupsOf({ runs }: StatusView): BackupsView {
  const run = runs.find(({ kind }) => kind === "backup");
  if (run === undefined) return { backups: [], note: "spec.backup is not set." };
  if (run.state === "Unknown") {
    throw new Failure("The operator has not reported the state of the backups.");
  }
  const { lastSuccess: last } = run;
  if (last === undefined) return { backups: [], note: "No Job has succeeded yet." };
  return { backups: [{ timeMs: Date.parse(last.startTime), text: `Job ${last.job}` }], note: "" };
}
