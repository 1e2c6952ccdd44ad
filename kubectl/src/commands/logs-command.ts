import type { V1Pod } from "@kubernetes/client-node";
import { pastWallMs, type Moment } from "../../../sidecar/src/tools/cli/option-parsers.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";
import { findCluster } from "../find-cluster.ts";
import { MemberLogs, readable, type LogLine } from "../member-logs.ts";
import { podsPath } from "../observe.ts";
import type { Colour, Paint } from "../paint.ts";

const POLL_MS = 1000;
const podColours: readonly Colour[] = ["cyan", "magenta", "blue", "green", "yellow"];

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
    // Pods can be replaced at any time.
    for (const line of await logs.read(await api.list<V1Pod>(podsPath(cluster))))
      terminal.out(`${isJson ? JSON.stringify(line) : lineText(line, paint)}\n`);
    if (!follow) return exitCodes.ok;
    await clock.sleep(POLL_MS);
  }
}

export function lineText({ time, pod, container, text }: LogLine, paint: Paint): string {
  const { level, message } = readable(text);
  const colour = podColours[Number(/\d+$/.exec(pod)?.[0] ?? 0) % podColours.length] ?? "cyan";
  const isBad = level === "error" || level === "fatal";
  const shown = level === "" || level === "info" ? message : `${level.toUpperCase()} ${message}`;
  return [
    paint("dim", clockTime(time)),
    paint(colour, `${pod}/${container}`),
    isBad ? paint("red", shown) : level === "warn" ? paint("yellow", shown) : shown,
  ].join(" ");
}

/** In UTC with milliseconds, as in the programs' own lines. */
function clockTime(time: string): string {
  return `${time.slice(11, 19)}.${(/\.(\d{1,3})/.exec(time)?.[1] ?? "").padEnd(3, "0")}`;
}
