/** The commands that call the HTTP API of the member on this machine. */
import { pause, Scope, untilAborted } from "../../../base/concurrency/scope.ts";
import { messageOf } from "../../../base/errors.ts";
import { loadConfig, type LoadedConfig } from "../../../runtime/config/load-config.ts";
import { approximateDuration } from "../../../runtime/config/units.ts";
import { memberEndpoint, MemberClient } from "../../../runtime/http/member-client.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";
import { statusExitCode, statusText } from "../status-text.ts";

const STATUS_SECONDS = 10;
/** Added to the timeout that the member gets, so that the member answers first. */
const GRACE_SECONDS = 10;
const NOTE_EVERY_MS = 10_000;

/**
 * Loads the configuration without resolving symbolic links. That avoids the data disk, because a
 * person needs these commands when that disk fails or hangs.
 */
async function configOf({ configSource }: CommandContext): Promise<LoadedConfig["config"]> {
  return (await loadConfig({ ...configSource, keepsLinks: true })).config;
}

/** Loads the configuration, and creates an HTTP client for the member on this machine. */
async function localMemberClient(context: CommandContext): Promise<MemberClient> {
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

/**
 * Runs `metamaster status`: prints the status of the member on this machine, and without Kubernetes
 * also all members and the newest backup. Returns an exit code that reflects their health.
 */
export async function statusCommand(context: CommandContext): Promise<number> {
  const config = await configOf(context);
  const own = await statusWithMembers(config);
  // On Kubernetes there is no list of members, and the operator reports the backups.
  const listsMembers = (own["members"] ?? own["membersError"]) !== undefined;
  const backup =
    config.backup === undefined || !listsMembers
      ? undefined
      : await (await import("../backup-status.ts")).readBackupStatus(config, context);
  const status = { ...own, backup };
  context.console.result(status, () => statusText(status));
  return statusExitCode(status);
}

/**
 * Runs `metamaster checkpoint`: asks the member on this machine for a checkpoint, waits for it, and
 * prints its slot. `timeout` is in seconds.
 */
export async function checkpointCommand(
  context: CommandContext,
  options: { readonly timeout: number },
): Promise<number> {
  const path = `/v1/checkpoint?timeoutSeconds=${options.timeout}`;
  const done = await (
    await localMemberClient(context)
  ).post(path, {}, options.timeout + GRACE_SECONDS);
  context.console.result(done, () => `checkpoint written at slot ${String(done["slot"])}`);
  return exitCodes.ok.code;
}

/** The parsed options of `metamaster switchover`. `timeout` is in seconds. */
export interface SwitchoverOptions {
  readonly to?: string;
  readonly timeout: number;
}

/**
 * Runs `metamaster switchover`: asks the primary on this machine to hand over to a standby, reports
 * progress while it waits, and prints the new primary.
 */
export async function switchoverCommand(
  context: CommandContext,
  options: SwitchoverOptions,
): Promise<number> {
  const { to, timeout } = options;
  const request = to === undefined ? {} : { to };
  const member = await localMemberClient(context);
  const path = `/v1/switchover?timeoutSeconds=${timeout}`;

  const waiting = new Scope(context.signal);
  void printSwitchoverProgress(context, member, waiting.signal);
  const answer = member.post(path, request, timeout + GRACE_SECONDS);
  const done = await untilAborted(answer, context.signal).finally(() => waiting.abort("done"));
  context.console.result(done, () => switchoverText(done));
  return exitCodes.ok.code;
}

/** Prints every 10 s what the switchover is waiting for, until `signal` aborts. Never rejects. */
async function printSwitchoverProgress(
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

/** Describes how far a switchover has come, given the status of the old primary. */
function stageText({ member, role, reason, primary }: Record<string, unknown>): string {
  return typeof primary === "string" && primary !== member
    ? `${primary} has taken over, and its master is starting.`
    : `${String(member)} is ${String(role)}: ${String(reason)}.`;
}

/**
 * Formats the result of a switchover: the new primary, each phase's time, and the master's health.
 */
function switchoverText(done: Record<string, unknown>): string {
  const ms = (name: string): string => `${Math.round(Number(done[name]))} ms`;
  return [
    `${String(done["primary"])} is primary in epoch ${String(done["epoch"])}`,
    `  prepare ${ms("prepareMs")}, stop ${ms("stopMs")}, ship ${ms("shipMs")}, claim ${ms("claimMs")}, open ${ms("openMs")}`,
    done["master"] === "Healthy"
      ? "  its master has passed the health check"
      : "  its master's process is running; set `health` to check that it serves",
  ].join("\n");
}

/**
 * Runs `metamaster resume`: tells the member on this machine to end its halt with this `reason`.
 */
export async function resumeCommand(
  context: CommandContext,
  options: { readonly reason: string },
): Promise<number> {
  const member = await localMemberClient(context);
  const done = await member.post("/v1/resume", { reason: options.reason }, STATUS_SECONDS);
  context.console.result(
    done,
    () => `resumed after ${options.reason}; \`metamaster status\` shows the new role`,
  );
  return exitCodes.ok.code;
}
