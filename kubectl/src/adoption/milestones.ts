/** The states of the cluster that `cutover` waits for, in their order. */
import { PREFLIGHT_ANNOTATION } from "../../../api/src/labels.ts";
import {
  findCondition,
  KIND,
  type MetaMasterCluster,
  type Status,
} from "../../../crds/src/index.ts";
import { bestTarget } from "../../../operator/src/controller/switchover.ts";
import type { CommandContext } from "../command-context.ts";
import { Failure } from "../failure.ts";
import { findCluster } from "../find-cluster.ts";
import { Observer } from "../observe.ts";
import type { Objects } from "./objects.ts";
import type { SidecarImage } from "./volume-job.ts";
import { waitUntilDone } from "./wait.ts";

/** A running operator reacts to a change of the resource well within this time. */
const OPERATOR_SECONDS = 30;
/** How long a new pod normally takes to start and to join. */
const MEMBER_START_SECONDS = 20;
/** The sidecar looks for unprotected clients for some seconds after a master has started. */
const UNPROTECTED_MS = 20_000;
/** Asking all members is slower than reading the resource, so a long wait asks less often. */
const OBSERVE_PAUSE_MS = 1000;

/**
 * Has the operator repeat its preflight checks, which also shows that it is running. Returns the
 * resource that has passed them, and the sidecar's image. Throws a `Failure` if a check fails.
 */
export async function waitForPreflight(
  context: CommandContext,
  objects: Objects,
  applied: MetaMasterCluster,
  timeout: number,
): Promise<{ readonly cluster: MetaMasterCluster; readonly sidecar: SidecarImage }> {
  const { name, generation } = applied.metadata;
  const requestedAt = new Date(context.clock.wallMs()).toISOString();
  const annotations = { [PREFLIGHT_ANNOTATION]: requestedAt };
  await objects.patch(KIND, name, { metadata: { annotations } });

  let cluster = applied;
  const untouched = `The StatefulSet ${name} was not touched.`;
  const hint = `${untouched} Check that MetaMaster's operator runs, watches this namespace, and has the version of this plugin.`;
  await waitUntilDone(context, { seconds: OPERATOR_SECONDS, hint }, async () => {
    cluster = await findCluster(objects.api, name);
    const hasReacted = cluster.status?.preflight?.requestedAt === requestedAt;
    return hasReacted ? undefined : { text: "The operator has not reacted." };
  });
  await waitUntilDone(
    context,
    { seconds: timeout, hint: untouched, quietSeconds: MEMBER_START_SECONDS },
    async () => {
      cluster = await findCluster(objects.api, name);
      const isRunning = cluster.status?.preflight?.state === "Running";
      return isRunning ? { text: `Waiting for the Job ${name}-preflight.` } : undefined;
    },
  );

  const { state, message, image = "", imagePullSecrets = [] } = cluster.status?.preflight ?? {};
  const retry = `${untouched} Remove the cause, and run this command again.`;
  if (cluster.metadata.generation !== generation) {
    throw new Failure(`The MetaMasterCluster ${name} was changed during the checks.`, retry);
  }
  if (state !== "Passed") throw new Failure(`A check has failed. ${message ?? ""}`, retry);
  return { cluster, sidecar: { image, pullSecrets: imagePullSecrets } };
}

/**
 * Waits until clients can write to the first member's master. Neither its start nor the first
 * upload counts as waiting.
 */
export async function waitForPrimary(
  context: CommandContext,
  name: string,
  timeout: number,
): Promise<void> {
  const api = await context.api();
  const hint = `The service is down. See why with \`kubectl metamaster logs ${name} ${api.flags}\`, correct the resource, and run this command again. After a change to a ConfigMap, also delete the pod ${name}-0. To see how to return to the plain master, run: kubectl metamaster leave ${name} ${api.flags}`;
  const observer = new Observer(api, context.clock, name);
  let longestStart = 0;
  await waitUntilDone(
    context,
    { seconds: timeout, hint, quietSeconds: MEMBER_START_SECONDS },
    async () => {
      const { status } = await findCluster(api, name);
      const ready = findCondition(status, "Ready");
      if (ready?.status === "True") return undefined;
      if (ready === undefined || status?.preflight !== undefined) {
        return { text: "Waiting for the operator to start the first member." };
      }

      // A master whose start waits for a sync isn't primary during the upload.
      const { members } = await observer.observe();
      const [upload] = members.flatMap(({ report }) => report?.ship?.firstUpload ?? []);
      if (upload !== undefined) {
        await context.clock.sleep(OBSERVE_PAUSE_MS);
        const percent = Math.floor((100 * upload.doneBytes) / Math.max(1, upload.totalBytes));
        const text = `Uploading the data: ${percent} %. No write is durable until this is done.`;
        return { text, progress: upload.doneBytes };
      }

      // Only a start that lasts longer than all before is progress, because a master that fails is
      // started again and again.
      longestStart = Math.max(longestStart, status?.masterStart?.elapsedSeconds ?? 0);
      return { text: withCause(ready.message, status), progress: longestStart || undefined };
    },
  );
}

/**
 * Waits until a standby can take over, and returns that standby. Its download doesn't count as
 * waiting.
 */
export async function waitForStandby(
  context: CommandContext,
  name: string,
  timeout: number,
): Promise<string> {
  const api = await context.api();
  const observer = new Observer(api, context.clock, name);
  const hint = `The master serves, but no standby can take over. Remove the cause, and run this command again. See: kubectl metamaster status ${name} ${api.flags}`;
  let target = "";
  await waitUntilDone(
    context,
    { seconds: timeout, hint, quietSeconds: MEMBER_START_SECONDS },
    async () => {
      const { cluster, members, status } = await observer.observe();
      const standby = bestTarget(members, Infinity)?.name;
      // The operator accepts only a target that it has seen as a standby itself.
      if (
        cluster.status?.members?.some((each) => each.name === standby && each.role === "Standby")
      ) {
        target = standby ?? "";
        return undefined;
      }

      await context.clock.sleep(OBSERVE_PAUSE_MS);
      // A member that downloads reports a problem by itself if it makes no progress.
      const isDownloading = members.some(({ role, hasError }) => role === "Syncing" && !hasError);
      const text = withCause(findCondition(status, "Replicating")?.message ?? "", status);
      return { text, progress: isDownloading ? context.clock.monotonicMs() : undefined };
    },
  );
  return target;
}

/** Waits until the phase is `Healthy`. Throws a `Failure` if the writes stay unprotected. */
export async function waitForHealthy(
  context: CommandContext,
  name: string,
  timeout: number,
): Promise<void> {
  const { clock } = context;
  const api = await context.api();
  const hint = `The adoption is complete, and the master serves. See: kubectl metamaster status ${name} ${api.flags}`;
  const startMs = clock.monotonicMs();
  await waitUntilDone(
    context,
    { seconds: timeout, hint, quietSeconds: MEMBER_START_SECONDS },
    async () => {
      const { status } = await findCluster(api, name);
      if (status?.phase === "Healthy") return undefined;
      if (status?.phase === "WritesUnprotected" && clock.monotonicMs() - startMs > UNPROTECTED_MS) {
        const reason = findCondition(status, "AcknowledgedWritesDurable")?.message;
        throw new Failure(`The writes of ${name} are not protected. ${reason}`, hint);
      }
      const isDownloading = status?.members?.some(
        ({ role, message }) => role === "Syncing" && !message,
      );
      const text = `Waiting until all members are healthy. The status is ${status?.phase}.`;
      return { text, progress: isDownloading === true ? clock.monotonicMs() : undefined };
    },
  );
}

/** Adds the message of the condition `Degraded` to `text`, if it reports a problem. */
function withCause(text: string, status: Status | undefined): string {
  const degraded = findCondition(status, "Degraded");
  return degraded?.status === "True" && degraded.reason !== "Consequence"
    ? `${text} ${degraded.message}`
    : text;
}
