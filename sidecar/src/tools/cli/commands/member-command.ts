import { memberEndpoint, MemberClient } from "../../../runtime/http/member-client.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";
import { statusExitCode, statusText } from "../status-text.ts";

/** Commands that call the HTTP API of the member on this machine. */

const STATUS_SECONDS = 10;
/** Added to the timeout that the member gets, so that the member answers first. */
const GRACE_SECONDS = 10;

async function client(context: CommandContext): Promise<MemberClient> {
  const { config } = await context.config();
  return new MemberClient(await memberEndpoint(config.dataDirectory, config.http.address));
}

export async function statusCommand(context: CommandContext): Promise<number> {
  const status = await (await client(context)).get("/v1/status", STATUS_SECONDS);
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
  readonly maxLag?: number;
  readonly timeout: number;
}

export async function switchoverCommand(
  context: CommandContext,
  options: SwitchoverOptions,
): Promise<number> {
  const { to, maxLag, timeout } = options;
  const request = {
    ...(to === undefined ? {} : { to }),
    ...(maxLag === undefined ? {} : { maxLagBytes: maxLag }),
  };
  const done = await (
    await client(context)
  ).post(`/v1/switchover?timeoutSeconds=${timeout}`, request, timeout + GRACE_SECONDS);
  context.console.result(done, () => switchoverText(done));
  return exitCodes.ok.code;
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
