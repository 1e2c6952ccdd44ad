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

// `switchover` and `restart` only set fields and annotations that a user can also set with kubectl.

const POLL_MS = 500;

/** The options of `switchover`. `timeout` is in seconds. */
export interface SwitchoverOptions {
  readonly to?: string;
  readonly timeout: number;
}

/**
 * Sets `spec.switchover` to the member `to` or the best standby, waits for the operator to carry it
 * out, and prints the result. Changes nothing if that member is already primary. Returns the exit
 * code 0, or throws if the target is not a standby, or if the switchover fails or times out. After
 * a timeout the request stays in the spec.
 */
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
    context.printResult({ primary: target, changed: false }, () => `${target} is already primary.`);
    return exitCodes.ok;
  }
  checkTarget(cluster, target);

  const sinceMs = clock.monotonicMs();
  await switchOver(context, cluster, target, timeout);
  const seconds = Math.round((clock.monotonicMs() - sinceMs) / 1000);
  context.printResult(
    { primary: target, changed: true },
    () => `${target} is primary after ${seconds} s. ${evidenceText(cluster)}`,
  );
  return exitCodes.ok;
}

/**
 * Sets `spec.switchover` to the standby `target`, and waits until the Service leads to it. Throws
 * if the switchover fails, or after `timeout` seconds.
 */
export async function switchOver(
  context: CommandContext,
  { metadata: { name }, status }: MetaMasterCluster,
  target: string,
  timeout: number,
): Promise<void> {
  const api = await context.api();
  const requestedAt = new Date(context.clock.wallMs()).toISOString();
  await api.patch(clusterPath(api.namespace, name), {
    spec: { switchover: { target, requestedAt } },
  });
  const instead = status?.primary === undefined ? "" : ` instead of ${status.primary}`;
  context.printNote(`Requested ${target} as primary${instead}.`);
  await waitForSwitchover(context, name, { target, requestedAt }, timeout);
}

/**
 * Polls the resource until the operator reports that this switchover has succeeded, and prints the
 * progress to stderr. Throws if it has failed, or after `timeout` seconds, not counting the time in
 * which the master of the target or of the primary is starting.
 */
async function waitForSwitchover(
  context: CommandContext,
  name: string,
  { target, requestedAt }: { readonly target: string; readonly requestedAt: string },
  timeout: number,
): Promise<void> {
  const { clock } = context;
  const api = await context.api();
  let shown = "";
  const limit = new TimeLimit(clock, timeout);
  while (limit.remainingMs > 0) {
    const { status } = await findCluster(api, name);
    // A master that is loading on another standby doesn't delay the switchover.
    const isAwaited = [target, status?.primary].includes(status?.masterStart?.member);
    const masterStart = isAwaited ? status?.masterStart : undefined;
    limit.extendIfProgressing(masterStart?.elapsedSeconds);

    if (status?.switchover?.requestedAt === requestedAt) {
      const { error } = status.switchover;
      if (error === undefined) return;
      throw new Failure(error, `See: kubectl metamaster logs ${name} ${api.flags}`);
    }

    const progress =
      (masterStart?.elapsedSeconds ?? 0) > 0
        ? `${startTexts(masterStart).join(". ")}.`
        : progressMessage(status);
    if (progress !== undefined && progress !== shown) {
      shown = progress;
      context.printNote(progress);
    }
    await clock.sleep(POLL_MS);
  }

  throw await timeoutFailure(api, name, { target, timeout }, shown);
}

/** Builds the error for a switchover that is not complete in time. `shown` is its last progress. */
async function timeoutFailure(
  api: KubeApi,
  name: string,
  { target, timeout }: { readonly target: string; readonly timeout: number },
  shown: string,
): Promise<Failure> {
  const { status } = await findCluster(api, name);
  if (status?.primary === target) {
    const why = findCondition(status, "Ready")?.message ?? "";
    return new Failure(
      `${target} is primary, but doesn't serve after ${timeout} s. ${why}`,
      `See: kubectl metamaster status ${name} ${api.flags}`,
    );
  }

  const lastProgress = shown === "" ? "The operator has not reacted." : shown;
  return new Failure(
    `${target} is not primary after ${timeout} s. ${lastProgress}`,
    `The request stays in spec.switchover. To withdraw it: kubectl ${api.flags} patch mmc ${name} --type=merge -p '{"spec":{"switchover":null}}'`,
  );
}

/**
 * Asks the members, and returns the name of the best switchover target. Throws if there is none.
 */
async function bestStandby(context: CommandContext, name: string): Promise<string> {
  const api = await context.api();
  const { members } = await new Observer(api, context.clock, name).observe();
  const best = bestTarget(members, Infinity);
  if (best !== undefined) return best.name;
  throw new Failure(
    "No standby reports that it can take over.",
    `Name one with --to, or see: kubectl metamaster status ${name} ${api.flags}`,
  );
}

/**
 * Returns a sentence on what is known about the new master after a switchover: that it passed its
 * health check or, if it has none, only that its process runs.
 */
function evidenceText({ spec }: MetaMasterCluster): string {
  return hasHealthCheck(spec)
    ? "Its master has passed the health check."
    : "The process of its master runs; set spec.health to check that it serves.";
}

/**
 * Returns the message of the condition Progressing. Returns undefined if nothing is in progress, or
 * while there is no primary.
 */
function progressMessage(status: Status | undefined): string | undefined {
  const progressing = findCondition(status, "Progressing");
  // In the middle of a switchover there is no primary.
  const isChanging = findCondition(status, "PrimaryElected")?.status === "False";
  return progressing?.status === "True" && !isChanging ? progressing.message : undefined;
}

/**
 * Throws unless the resource's status lists `target` as a standby. The operator's view of the
 * members is what counts, because the operator performs the switchover.
 */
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

/**
 * Sets the annotation that makes the operator replace all pods one by one, as after a change of
 * their template. With `update.policy: OnDelete` the user must still delete them. Prints what
 * happens next, and returns the exit code 0 without waiting.
 */
export async function restartCommand(context: CommandContext, name: string): Promise<number> {
  const api = await context.api();
  const cluster = await findCluster(api, name);
  const restartedAt = new Date(context.clock.wallMs()).toISOString();
  await api.patch(clusterPath(api.namespace, name), {
    metadata: { annotations: { [RESTARTED_ANNOTATION]: restartedAt } },
  });
  context.printResult({ restartedAt }, () => restartText(cluster, api));
  return exitCodes.ok;
}

/** Returns the output of `restart`: how the pods will be replaced, and how to watch that. */
function restartText({ metadata, spec }: MetaMasterCluster, { flags }: KubeApi): string {
  const how =
    spec.update.policy === "OnDelete"
      ? "update.policy is OnDelete, so each pod is replaced when you delete it."
      : "The operator replaces one standby, switches over to it, and replaces the others once it has served.";
  return `${how}\nFollow it with: kubectl metamaster status ${metadata.name} --watch ${flags}`;
}

/**
 * Runs `metamaster checkpoint` in the primary's pod and prints its output. Returns the exit code 0,
 * or throws if there is no primary or the command fails.
 */
export async function checkpointCommand(
  context: CommandContext,
  name: string,
  { timeout }: { readonly timeout: number },
): Promise<number> {
  const api = await context.api();
  const { members } = await new Observer(api, context.clock, name).observe();
  const primary = presumedPrimary(members)?.name;
  if (primary === undefined) {
    throw new Failure(
      "No member answers as primary, and only the primary can write a checkpoint.",
      `See: kubectl metamaster status ${name} ${api.flags}`,
    );
  }

  context.printNote(`Writing a checkpoint on ${primary}.`);
  const command = ["metamaster", "checkpoint", `--timeout=${timeout}s`, context.outputFlag];
  const output = await api.kubectl(["exec", primary, "-c", SIDECAR_CONTAINER, "--", ...command]);
  context.terminal.out(output);
  return exitCodes.ok;
}
