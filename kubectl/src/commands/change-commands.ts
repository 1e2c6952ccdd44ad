import { RESTARTED_ANNOTATION } from "../../../api/src/labels.ts";
import {
  findCondition,
  SIDECAR_CONTAINER,
  type MetaMasterCluster,
  type Status,
} from "../../../crds/src/index.ts";
import { hasHealthCheck } from "../../../operator/src/controller/conditions/ready.ts";
import { startTexts } from "../../../operator/src/controller/master-start.ts";
import { bestTarget } from "../../../operator/src/controller/switchover.ts";
import { presumedPrimary } from "../../../operator/src/members/member.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";
import { Failure } from "../failure.ts";
import { clusterPath, findCluster } from "../find-cluster.ts";
import type { KubeApi } from "../kube-api.ts";
import { Observer } from "../observe.ts";
import { TimeLimit } from "../time-limit.ts";

/** Changes use the fields and annotations that you can also set with kubectl. */

const POLL_MS = 500;

export interface SwitchoverOptions {
  readonly to?: string;
  readonly timeout: number;
}

/** Requests a switchover in the spec, and waits for the operator to make it. */
export async function switchoverCommand(
  context: CommandContext,
  name: string,
  { to, timeout }: SwitchoverOptions,
): Promise<number> {
  const { clock } = context;
  const api = await context.api();
  const cluster = await findCluster(api, name);
  const before = cluster.status?.primary;
  const target = to ?? (await bestStandby(context, name));
  if (before === target) {
    context.result({ primary: target, changed: false }, () => `${target} is already primary.`);
    return exitCodes.ok;
  }
  checkTarget(cluster, target);
  const sinceMs = clock.monotonicMs();
  const requestedAt = new Date(clock.wallMs()).toISOString();
  await api.patch(clusterPath(api.namespace, name), {
    spec: { switchover: { target, requestedAt } },
  });
  context.note(
    `Requested ${target} as primary${before === undefined ? "" : ` instead of ${before}`}.`,
  );
  let shown = "";
  const limit = new TimeLimit(clock, timeout);
  while (limit.remainingMs > 0) {
    const { status } = await findCluster(api, name);
    // The load of another standby delays nothing.
    const isAwaited = [target, status?.primary].includes(status?.masterStart?.member);
    const masterStart = isAwaited ? status?.masterStart : undefined;
    limit.observe(masterStart?.elapsedSeconds);
    if (status?.switchover?.requestedAt === requestedAt) {
      const { error } = status.switchover;
      if (error !== undefined)
        throw new Failure(error, `See: kubectl metamaster logs ${name} ${api.flags}`);
      const seconds = Math.round((clock.monotonicMs() - sinceMs) / 1000);
      context.result(
        { primary: target, changed: true },
        () => `${target} is primary after ${seconds} s. ${evidenceText(cluster)}`,
      );
      return exitCodes.ok;
    }
    const progress =
      (masterStart?.elapsedSeconds ?? 0) > 0
        ? `${startTexts(masterStart).join(". ")}.`
        : progressMessage(status);
    if (progress !== undefined && progress !== shown) context.note((shown = progress));
    await clock.sleep(POLL_MS);
  }
  throw new Failure(
    `${target} is not primary after ${timeout} s.${shown === "" ? " The operator has not reacted." : ` ${shown}`}`,
    `The request stays in spec.switchover. To withdraw it: kubectl ${api.flags} patch mmc ${name} --type=merge -p '{"spec":{"switchover":null}}'`,
  );
}

async function bestStandby(context: CommandContext, name: string): Promise<string> {
  const api = await context.api();
  const { members } = await new Observer(api, context.clock, name).observe();
  const best = bestTarget(members, Infinity);
  if (best !== undefined) return best.name;
  throw new Failure(
    "No standby answers that it can take over.",
    `Name one with --to, or see: kubectl metamaster status ${name} ${api.flags}`,
  );
}

function evidenceText({ spec }: MetaMasterCluster): string {
  return hasHealthCheck(spec)
    ? "Its master has passed the health check."
    : "The process of its master runs; set spec.health to check that it serves.";
}

function progressMessage(status: Status | undefined): string | undefined {
  const progressing = findCondition(status, "Progressing");
  // In the middle of a switchover there is no primary.
  const isChanging = findCondition(status, "PrimaryElected")?.status === "False";
  return progressing?.status === "True" && !isChanging ? progressing.message : undefined;
}

/** The operator makes the switchover, so its view of the members counts. */
function checkTarget({ status }: MetaMasterCluster, target: string): void {
  const members = status?.members ?? [];
  const member = members.find(({ name }) => name === target);
  if (member?.role === "Standby") return;
  const standbys = members.filter(({ role }) => role === "Standby").map(({ name }) => name);
  throw new Failure(
    member === undefined
      ? `There is no member ${target}.`
      : `${target} can't become primary, because it is ${member.role}.`,
    standbys.length === 0 ? "There is no standby now." : `Standbys: ${standbys.join(", ")}.`,
  );
}

/** Replaces all pods one by one, as after a change of their template. */
export async function restartCommand(context: CommandContext, name: string): Promise<number> {
  const api = await context.api();
  const cluster = await findCluster(api, name);
  const restartedAt = new Date(context.clock.wallMs()).toISOString();
  await api.patch(clusterPath(api.namespace, name), {
    metadata: { annotations: { [RESTARTED_ANNOTATION]: restartedAt } },
  });
  context.result({ restartedAt }, () => restartText(cluster, api));
  return exitCodes.ok;
}

function restartText({ metadata, spec }: MetaMasterCluster, { flags }: KubeApi): string {
  const how =
    spec.update.policy === "OnDelete"
      ? "update.policy is OnDelete, so each pod is replaced when you delete it."
      : "The operator replaces one standby, switches over to it, and replaces the others once it has served.";
  return `${how}\nFollow it with: kubectl metamaster status ${metadata.name} --watch ${flags}`;
}

/** Runs `metamaster checkpoint` on the primary. */
export async function checkpointCommand(
  context: CommandContext,
  name: string,
  { timeout }: { readonly timeout: number },
): Promise<number> {
  const api = await context.api();
  const { members } = await new Observer(api, context.clock, name).observe();
  const primary = presumedPrimary(members)?.name;
  if (primary === undefined)
    throw new Failure(
      "No member answers as primary, and only the primary can write a checkpoint.",
      `See: kubectl metamaster status ${name} ${api.flags}`,
    );
  context.note(`Writing a checkpoint on ${primary}.`);
  const format = context.isJson ? "json" : "text";
  const command = ["metamaster", "checkpoint", `--timeout=${timeout}s`, `--output=${format}`];
  const output = await api.kubectl(["exec", primary, "-c", SIDECAR_CONTAINER, "--", ...command]);
  context.terminal.out(output);
  return exitCodes.ok;
}
