import type { V1StatefulSet } from "@kubernetes/client-node";
import { RESTARTED_ANNOTATION } from "../../../api/src/labels.ts";
import { findCondition, type MetaMasterCluster } from "../../../crds/src/index.ts";
import { inputsOf, sourceOf, storedRendering } from "../../../operator/src/objects/rendering.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";
import { Failure } from "../failure.ts";
import { clusterPath, findCluster } from "../find-cluster.ts";
import type { KubeApi } from "../kube-api.ts";
import { TimeLimit } from "../time-limit.ts";
import { switchoverCommand, restartCommand } from "./change-commands.ts";
import { isObject } from "../../../sidecar/src/base/text/json.ts";

const POLL_MS = 1000;

interface Request {
  readonly context: CommandContext;
  readonly api: KubeApi;
  readonly cluster: MetaMasterCluster;
  /** In seconds. */
  readonly timeout: number;
}

const actions = { status, pause, resume, undo };
export const rolloutActions = Object.keys(actions);
export type RolloutAction = keyof typeof actions;

export async function rolloutCommand(
  context: CommandContext,
  action: RolloutAction,
  name: string,
  { timeout }: { readonly timeout: number },
): Promise<number> {
  const api = await context.api();
  return await actions[action]({ context, api, cluster: await findCluster(api, name), timeout });
}

/** Waits until the rollout is complete, has failed, or needs a person. */
async function status({ context, api, cluster: first, timeout }: Request): Promise<number> {
  const { clock } = context;
  const limit = new TimeLimit(clock, timeout);
  let shown = "";
  for (let cluster = first; ; cluster = await findCluster(api, first.metadata.name)) {
    const { state, message } = progressOf(cluster);
    if (state !== "InProgress") {
      context.result({ state, message }, () => message);
      return { Complete: exitCodes.ok, Failed: exitCodes.failure, Paused: exitCodes.paused }[state];
    }
    if (message !== shown) context.note((shown = message));
    limit.observe(cluster.status?.masterStart?.elapsedSeconds);
    if (limit.remainingMs <= 0)
      throw new Failure(
        `The rollout is not complete after ${timeout} s. ${message}`,
        `See: kubectl metamaster status ${cluster.metadata.name} ${api.flags}`,
      );
    await clock.sleep(POLL_MS);
  }
}

interface Progress {
  readonly state: "InProgress" | "Paused" | "Failed" | "Complete";
  readonly message: string;
}

function progressOf({ metadata, spec, status: seen }: MetaMasterCluster): Progress {
  if (seen === undefined || seen.observedGeneration !== metadata.generation)
    return { state: "InProgress", message: "Waiting until the operator has seen the spec." };
  const progressing = findCondition(seen, "Progressing");
  const degraded = findCondition(seen, "Degraded");
  if (degraded?.reason === "SpecNotApplied") return { state: "Failed", message: degraded.message };
  const { state, member, reason, lastLines = "" } = seen.rollout ?? {};
  if (state === "Failed") {
    const lines = lastLines === "" ? "" : `\nThe end of its log:\n${lastLines}`;
    const message = `The new pod template failed on ${member}: ${reason}${lines}\nCorrect the spec, or run: kubectl metamaster rollout undo ${metadata.name}`;
    return { state, message };
  }
  const message = progressing?.message ?? "";
  if (progressing?.reason === "UpdatePaused") return { state: "Paused", message };
  if (progressing?.status !== "False" || state !== undefined)
    return { state: "InProgress", message };
  return spec.update.policy === "OnDelete"
    ? { state: "Paused", message: "update.policy is OnDelete, so you replace the pods yourself." }
    : { state: "Complete", message: "All members have the pod template of the spec." };
}

async function pause({ context, api, cluster: { metadata } }: Request): Promise<number> {
  await api.patch(clusterPath(api.namespace, metadata.name), {
    spec: { update: { paused: true } },
  });
  context.result({ paused: true }, () => `Rollouts of ${metadata.name} are paused.`);
  return exitCodes.ok;
}

/** Does what the rollout waits for. */
async function resume({ context, api, cluster, timeout }: Request): Promise<number> {
  const { metadata, spec } = cluster;
  const { state, member } = cluster.status?.rollout ?? {};
  if (spec.update.paused) {
    const change = { spec: { update: { paused: false } } };
    await api.patch(clusterPath(api.namespace, metadata.name), change);
    context.result({ paused: false }, () => `Rollouts of ${metadata.name} continue.`);
    return exitCodes.ok;
  }
  if (state === "Failed") return await restartCommand(context, metadata.name);
  if (state === "Preparing" && member !== undefined && progressOf(cluster).state === "Paused")
    return await switchoverCommand(context, metadata.name, { to: member, timeout });
  throw new Failure(
    `No rollout of ${metadata.name} waits for you.`,
    `See: kubectl metamaster rollout status ${metadata.name} ${api.flags}`,
  );
}

/** Restores the last template that has served, or the one before it if the spec has that one. */
async function undo({ context, api, cluster }: Request): Promise<number> {
  const { name } = cluster.metadata;
  const path = `/apis/apps/v1/namespaces/${api.namespace}/statefulsets/${name}`;
  const proven = storedRendering(await api.get<V1StatefulSet>(path));
  const target = proven?.inputs === inputsOf(cluster) ? proven.previous : proven?.source;
  if (target === undefined)
    throw new Failure(
      `The cluster ${name} has no earlier pod template.`,
      "Change the spec yourself.",
    );
  await api.patch(clusterPath(api.namespace, name), {
    metadata: {
      annotations: { [RESTARTED_ANNOTATION]: target.restartedAt ?? null },
    },
    spec: { ...mergePatch(sourceOf(cluster).spec, target.spec), update: { paused: false } },
  });
  context.result(
    { undone: true },
    () =>
      `The spec of ${name} has the previous pod template again. Change your manifest too, or the next apply repeats the rollout.`,
  );
  return exitCodes.ok;
}

function mergePatch(from: unknown, to: unknown): Record<string, unknown> {
  const [present, wanted] = [isObject(from) ? from : {}, isObject(to) ? to : {}];
  return Object.fromEntries(
    Object.keys({ ...present, ...wanted }).map((key) => {
      const value = wanted[key];
      return [key, isObject(value) ? mergePatch(present[key], value) : (value ?? null)];
    }),
  );
}
