import type { V1Pod } from "@kubernetes/client-node";
import { pastWallMs, type Moment } from "../../../sidecar/src/tools/cli/option-parsers.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";
import { findCluster } from "../find-cluster.ts";
import { MemberLogs, parseLogLine, type LogLine } from "../member-logs.ts";
import { podsPath } from "../observe.ts";
import type { Colour, Paint } from "../paint.ts";

const POLL_MS = 1000;
const podColours: readonly Colour[] = ["cyan", "magenta", "blue", "green", "yellow"];

/**
 * Prints the logs of all members' containers, merged by time, and returns the exit code 0. With
 * `follow` it polls for new lines every second, and never returns.
 */
export async function logsCommand(
  context: CommandContext,
  name: string | undefined,
  { since, follow = false }: { readonly since: Moment; readonly follow?: boolean },
): Promise<number> {
  const { clock, terminal, isJson, paint } = context;
  const sinceWallMs = pastWallMs("--since", since, context.clock.wallMs());
  const api = await context.api();
  const cluster = await findCluster(api, name);
  const logs = new MemberLogs(api, sinceWallMs);

  for (;;) {
    // List the pods each time, because they can be replaced at any moment.
    for (const line of await logs.read(await api.list<V1Pod>(podsPath(cluster)))) {
      const text = isJson ? JSON.stringify(line) : lineText(line, paint);
      terminal.out(`${text}\n`);
    }
    if (!follow) return exitCodes.ok;
    await clock.sleep(POLL_MS);
  }
}

/** Formats a log line as time, `pod/container` and message, with colors for the pod and level. */
export function lineText({ time, pod, container, text }: LogLine, paint: Paint): string {
  const { level, message } = parseLogLine(text);
  const colour = podColours[Number(/\d+$/.exec(pod)?.[0] ?? 0) % podColours.length] ?? "cyan";
  const shown = level === "" || level === "info" ? message : `${level.toUpperCase()} ${message}`;
  return [
    paint("dim", clockTime(time)),
    paint(colour, `${pod}/${container}`),
    paintByLevel(level, shown, paint),
  ].join(" ");
}

/** Returns the text in red for an error, in yellow for a warning, and otherwise unchanged. */
function paintByLevel(level: string, text: string, paint: Paint): string {
  if (level === "error" || level === "fatal") return paint("red", text);
  return level === "warn" ? paint("yellow", text) : text;
}

/** Formats a kubelet timestamp as `HH:MM:SS.mmm` in UTC, as in the programs' own log lines. */
function clockTime(time: string): string {
  const fraction = /\.(\d{1,3})/.exec(time)?.[1] ?? "";
  return `${time.slice(11, 19)}.${fraction.padEnd(3, "0")}`;
}
