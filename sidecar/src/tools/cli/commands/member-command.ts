import { pause, Scope, untilAborted } from "../../../base/concurrency/scope.ts";
import { messageOf } from "../../../base/errors.ts";
import { loadConfig, type LoadedConfig } from "../../../runtime/config/load-config.ts";
import { approximateDuration } from "../../../runtime/config/units.ts";
import { memberEndpoint, MemberClient } from "../../../runtime/http/member-client.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";
import { statusExitCode, statusText } from "../status-text.ts";

/** Commands that call the HTTP API of the member on this machine. */

const STATUS_SECONDS = 10;
/** Added to the timeout that the member gets, so that the member answers first. */
const GRACE_SECONDS = 10;
const NOTE_EVERY_MS = 10_000;

/** Avoids the data disk, because a person needs these commands when that disk fails or hangs. */
async function configOf({ configSource }: CommandContext): Promise<LoadedConfig["config"]> {
  return (await loadConfig({ ...configSource, keepsLinks: true })).config;
}

async function client(context: CommandContext): Promise<MemberClient> {
  return new MemberClient(await memberEndpoint(await configOf(context)));
}

/** Asks the member on this machine for the list of all members, and for its own status. */
export async function statusWithMembers(
  config: LoadedConfig["config"],
): Promise<Record<string, unknown>> {
  const member = new MemberClient(await memberEndpoint(config));
  const { members, error } = await member.get("/v1/members", STATUS_SECONDS);
  return { ...(await member.get("/v1/status", STATUS_SECONDS)), members, membersError: error };
}

export async function statusCommand(context: CommandContext): Promise<number> {
  const config = await configOf(context);
  const own = await statusWithMembers(config);
  // On Kubernetes there is no list, and the operator reports the backups.
  const backup =
    config.backup === undefined || (own["members"] ?? own["membersError"]) === undefined
      ? undefined
      : await (await import("../backup-status.ts")).backupStatus(config, context);
  const status = { ...own, backup };
  context.console.result(status, () => statusText(status));
  return statusExitCode(status);
}

export async function checkpointCommand(
  context: CommandContext,
  options: { readonly timeout: number },
): Promise<number> {
  const path = `/v1/checkpoint?timeoutSeconds=${options.timeout}`;
  const done = await (await client(context)).post(path, {}, options.timeout + GRACE_SECONDS);
  context.console.result(done, () => `checkpoint written at slot ${String(done["slot"])}`);
  return exitCodes.ok.code;
}

export interface SwitchoverOptions {
  readonly to?: string;
  readonly timeout: number;
}

export async function switchoverCommand(
  context: CommandContext,
  options: SwitchoverOptions,
): Promise<number> {
  const { to, timeout } = options;
  const request = to === undefined ? {} : { to };
  const member = await client(context);
  const path = `/v1/switchover?timeoutSeconds=${timeout}`;
  const waiting = new Scope(context.signal);
  void noteSwitchover(context, member, waiting.signal);
  const answer = member.post(path, request, timeout + GRACE_SECONDS);
  const done = await untilAborted(answer, context.signal).finally(() => waiting.abort("done"));
  context.console.result(done, () => switchoverText(done));
  return exitCodes.ok.code;
}

/** Says what the switchover waits for, until `signal` aborts. Never rejects. */
async function noteSwitchover(
  { console, system: { clock } }: CommandContext,
  member: MemberClient,
  signal: AbortSignal,
): Promise<void> {
  const sinceMs = clock.monotonicMs();
  while (await pause(clock, NOTE_EVERY_MS, signal)) {
    const what = await member.get("/v1/status", STATUS_SECONDS).then(stageText, messageOf);
    const time = approximateDuration((clock.monotonicMs() - sinceMs) / 1000);
    if (!signal.aborted) console.note(`Waiting for the switchover (${time}). ${what}`);
  }
}

function stageText({ member, role, reason, primary }: Record<string, unknown>): string {
  return typeof primary === "string" && primary !== member
    ? `${primary} has taken over, and its master is starting.`
    : `${String(member)} is ${String(role)}: ${String(reason)}.`;
}

function switchoverText(done: Record<string, unknown>): string {
  const ms = (name: string): string => `${Math.round(Number(done[name]))} ms`;
  return [
    `${String(done["primary"])} is primary in epoch ${String(done["epoch"])}`,
    `  prepare ${ms("prepareMs")}, stop ${ms("stopMs")}, ship ${ms("shipMs")}, claim ${ms("claimMs")}, open ${ms("openMs")}`,
    done["master"] === "Healthy"
      ? "  its master has passed the health check"
      : "  the process of its master runs; set `health` to check that it serves",
  ].join("\n");
}

export async function resumeCommand(
  context: CommandContext,
  options: { readonly reason: string },
): Promise<number> {
  const done = await (
    await client(context)
  ).post("/v1/resume", { reason: options.reason }, STATUS_SECONDS);
  context.console.result(
    done,
    () => `resumed after ${options.reason}; \`metamaster status\` shows the new role`,
  );
  return exitCodes.ok.code;
}
