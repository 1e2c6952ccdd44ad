import type { V1StatefulSet } from "@kubernetes/client-node";
import mergePatch from "json-merge-patch";
import { RESTARTED_ANNOTATION } from "../../../api/src/labels.ts";
import { findCondition, type MetaMasterCluster } from "../../../crds/src/index.ts";
import {
  changeDigest,
  inputsDigestOf,
  restartedAt,
  sourceOf,
  storedRendering,
  type Rendering,
} from "../../../operator/src/objects/rendering.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";
import { Failure } from "../failure.ts";
import { clusterPath, findCluster } from "../find-cluster.ts";
import type { KubeApi } from "../kube-api.ts";
import { TimeLimit } from "../time-limit.ts";
import { switchoverCommand, restartCommand } from "./change-commands.ts";

const POLL_MS = 1000;

interface Request {
  readonly context: CommandContext;
  readonly api: KubeApi;
  readonly cluster: MetaMasterCluster;
  /** In seconds. */
  readonly timeout: number;
}

const actions = { status, pause, resume, undo };
/** The words that may follow `rollout` on the command line. */
export const rolloutActions = Object.keys(actions);
/** One of `rolloutActions`. */
export type RolloutAction = keyof typeof actions;

/** Runs `rollout status`, `pause`, `resume` or `undo` on a cluster, and returns the exit code. */
export async function rolloutCommand(
  context: CommandContext,
  action: RolloutAction,
  name: string,
  { timeout }: { readonly timeout: number },
): Promise<number> {
  const api = await context.api();
  return await actions[action]({ context, api, cluster: await findCluster(api, name), timeout });
}

/**
 * Prints a rollout's progress until it is complete, has failed, or needs a person, and returns the
 * exit code 0, 1 or 3 respectively. Throws after the timeout, which doesn't count the time in which
 * a master is starting.
 */
async function status({ context, api, cluster: first, timeout }: Request): Promise<number> {
  const { clock } = context;
  const limit = new TimeLimit(clock, timeout);
  let shown = "";
  for (let cluster = first; ; cluster = await findCluster(api, first.metadata.name)) {
    // A user who may not read the StatefulSet still gets what the status reports.
    const proven = await fetchProven(api, cluster.metadata.name).catch(() => undefined);
    const { state, message } = progressOf(cluster, proven);
    if (state !== "InProgress") {
      if (proven === undefined && restartedAt(cluster.metadata) !== undefined) {
        context.printNote("Can't read the StatefulSet, so this may not include the last restart.");
      }
      context.printResult({ state, message }, () => message);
      return { Complete: exitCodes.ok, Failed: exitCodes.failure, Paused: exitCodes.paused }[state];
    }

    if (message !== shown) {
      shown = message;
      context.printNote(message);
    }
    limit.extendIfProgressing(cluster.status?.masterStart?.elapsedSeconds);
    if (limit.remainingMs <= 0) {
      throw new Failure(
        `The rollout is not complete after ${timeout} s. ${message}`,
        `See: kubectl metamaster status ${cluster.metadata.name} ${api.flags}`,
      );
    }
    await clock.sleep(POLL_MS);
  }
}

interface Progress {
  readonly state: "InProgress" | "Paused" | "Failed" | "Complete";
  readonly message: string;
}

/** Fetches the last pod template that has served, which the cluster's StatefulSet records. */
async function fetchProven(api: KubeApi, name: string): Promise<Rendering | undefined> {
  const path = `/apis/apps/v1/namespaces/${api.namespace}/statefulsets/${name}`;
  return storedRendering(await api.get<V1StatefulSet>(path));
}

/**
 * Returns whether the user has asked for a restart that the status doesn't describe yet.
 * `observedGeneration` can't show that, because an annotation doesn't increase the generation.
 * Returns false if `proven` is unknown, and with `update.policy: OnDelete`.
 */
function hasUnseenRestart(cluster: MetaMasterCluster, proven: Rendering | undefined): boolean {
  // With `OnDelete`, the status never has a rollout.
  if (proven === undefined || cluster.spec.update.policy === "OnDelete") return false;
  if (proven.source.restartedAt === restartedAt(cluster.metadata)) return false;
  const change = changeDigest(cluster, { inputs: inputsDigestOf(cluster) });
  return cluster.status?.rollout?.change !== change;
}

/** Derives the state of the rollout, and a message for the user, from the resource's status. */
function progressOf(cluster: MetaMasterCluster, proven?: Rendering): Progress {
  const { metadata, spec, status: seen } = cluster;
  if (seen === undefined || seen.observedGeneration !== metadata.generation) {
    return { state: "InProgress", message: "Waiting until the operator has seen the spec." };
  }

  const progressing = findCondition(seen, "Progressing");
  const degraded = findCondition(seen, "Degraded");
  if (degraded?.reason === "SpecNotApplied") return { state: "Failed", message: degraded.message };
  if (hasUnseenRestart(cluster, proven)) {
    return { state: "InProgress", message: "Waiting until the operator has seen the restart." };
  }

  const { state, member, reason, lastLines = "" } = seen.rollout ?? {};
  if (state === "Failed") {
    const lines = lastLines === "" ? "" : `\nThe end of its log:\n${lastLines}`;
    const message = `The new pod template failed on ${member}: ${reason}${lines}\nCorrect the spec, or run: kubectl metamaster rollout undo ${metadata.name}`;
    return { state, message };
  }

  const message = progressing?.message ?? "";
  if (progressing?.reason === "UpdatePaused") return { state: "Paused", message };
  if (progressing?.status !== "False" || state !== undefined) {
    return { state: "InProgress", message };
  }
  return spec.update.policy === "OnDelete"
    ? { state: "Paused", message: "update.policy is OnDelete, so you replace the pods yourself." }
    : { state: "Complete", message: "All members have the pod template of the spec." };
}

/** Sets `spec.update.paused`, prints a confirmation and returns the exit code 0. */
async function pause({ context, api, cluster: { metadata } }: Request): Promise<number> {
  await api.patch(clusterPath(api.namespace, metadata.name), {
    spec: { update: { paused: true } },
  });
  context.printResult({ paused: true }, () => `Rollouts of ${metadata.name} are paused.`);
  return exitCodes.ok;
}

/**
 * Continues a rollout that waits for the user, and returns the exit code. It clears
 * `spec.update.paused`, or else retries a failed template, or else switches over to the canary of a
 * supervised rollout. Throws if no rollout waits.
 */
async function resume({ context, api, cluster, timeout }: Request): Promise<number> {
  const { metadata, spec } = cluster;
  const { state, member } = cluster.status?.rollout ?? {};
  if (spec.update.paused) {
    const change = { spec: { update: { paused: false } } };
    await api.patch(clusterPath(api.namespace, metadata.name), change);
    context.printResult({ paused: false }, () => `Rollouts of ${metadata.name} continue.`);
    return exitCodes.ok;
  }

  if (state === "Failed") return await restartCommand(context, metadata.name);
  if (state === "Preparing" && member !== undefined && progressOf(cluster).state === "Paused") {
    return await switchoverCommand(context, metadata.name, { to: member, timeout });
  }
  throw new Failure(
    `No rollout of ${metadata.name} waits for you.`,
    `See: kubectl metamaster rollout status ${metadata.name} ${api.flags}`,
  );
}

/**
 * Patches the spec back to the last pod template that has served, or to the template before it if
 * the spec already has that one. Also resets the restart annotation to that template's value, and
 * clears `spec.update.paused`. Returns the exit code 0 without waiting, or throws if no earlier
 * template is known.
 */
async function undo({ context, api, cluster }: Request): Promise<number> {
  const { name } = cluster.metadata;
  const proven = await fetchProven(api, name);
  const target = proven?.inputs === inputsDigestOf(cluster) ? proven.previous : proven?.source;
  if (target === undefined) {
    throw new Failure(
      `The cluster ${name} has no earlier pod template.`,
      "Change the spec yourself.",
    );
  }

  const changes = mergePatch.generate(sourceOf(cluster).spec, target.spec as object);
  await api.patch(clusterPath(api.namespace, name), {
    metadata: {
      annotations: { [RESTARTED_ANNOTATION]: target.restartedAt ?? null },
    },
    spec: {
      ...changes,
      update: { paused: false },
    },
  });
  context.printResult(
    { undone: true },
    () =>
      `The spec of ${name} has the previous pod template again. Change your manifest too, or the next apply repeats the rollout.`,
  );
  return exitCodes.ok;
}
