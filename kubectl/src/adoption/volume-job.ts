/** Runs a command of MetaMaster on volumes that no member is using, in a Job. */
import type { V1Affinity, V1Job, V1Pod, V1VolumeMount } from "@kubernetes/client-node";
import { GROUP } from "../../../api/src/group.ts";
import { SIDECAR_CONTAINER, type MetaMasterCluster } from "../../../crds/src/index.ts";
import { nameOf } from "../../../operator/src/base/object.ts";
import {
  commandError,
  commandFailure,
  commandStatus,
  jsonIn,
  podProblem,
} from "../../../operator/src/controller/backups/job-result.ts";
import { newestPod, podSelectorOf } from "../../../operator/src/kube/job-pods.ts";
import { commandPod } from "../../../operator/src/objects/stores/command-pods.ts";
import { withPullSecrets } from "../../../operator/src/objects/user-pod.ts";
import type { CommandContext } from "../command-context.ts";
import { Failure } from "../failure.ts";
import { unlessRefused, type Objects } from "./objects.ts";
import { waitUntilDone, type Pending } from "./wait.ts";

/** On these Jobs and their pods: the name of their cluster. */
const JOB_LABEL = `${GROUP}/volume-job`;
/** Enough lines of the log to hold a command's JSON result. */
const RESULT_LINES = 1000;

/** The image that runs MetaMaster's commands, and the Secrets with which it is pulled. */
export interface SidecarImage {
  readonly image: string;
  readonly pullSecrets: readonly string[];
}

/** A claim, and where the command sees it. */
export type ClaimMount = Omit<V1VolumeMount, "name"> & { readonly claim: string };

/** The command of a Job has exited with an error. */
export class CommandFailure extends Failure {
  /** The error's code. Undefined if the command has printed no error of MetaMaster. */
  readonly code: string | undefined;
  readonly details: Readonly<Record<string, unknown>>;

  constructor(message: string, pod: V1Pod) {
    super(message);
    const error = commandError(pod);
    this.code = error?.code;
    this.details = error?.details ?? {};
  }
}

/** One run of a command. */
export interface VolumeJob {
  readonly cluster: MetaMasterCluster;
  readonly sidecar: SidecarImage;
  /** The Job's name. An existing Job of this name is awaited instead of a new one. */
  readonly name: string;
  readonly command: readonly [string, ...string[]];
  readonly mounts: readonly ClaimMount[];
  /** The node on which a running pod has mounted the claims, if any. */
  readonly node?: string | undefined;
  /** How many seconds to wait without progress. */
  readonly timeout: number;
}

/**
 * Runs the Job, shows its progress, and returns the command's JSON result. Throws a `Failure` if
 * the command fails, its pod can't start, or it stalls. The Job stays until `deleteVolumeJobs`.
 */
export async function runVolumeJob(
  context: CommandContext,
  objects: Objects,
  request: VolumeJob,
): Promise<unknown> {
  const { cluster, name, timeout } = request;
  await deleteVolumeJobs(context, objects, cluster.metadata.name, name);
  const job =
    (await objects.find("Job", name)) ??
    (await objects.create("Job", await jobManifest(objects, request)));

  let result: unknown;
  await waitUntilDone(context, { seconds: timeout }, async () => {
    const pod = newestPod(await objects.list("Pod", podSelectorOf(job)));
    if (pod === undefined) return await waitForPod(objects, job);

    const state = commandStatus(pod)?.state;
    if (state?.terminated?.exitCode === 0) {
      result = jsonIn(await readLog(objects, pod, RESULT_LINES));
      return undefined;
    }
    const failure = commandFailure(pod, cluster.spec.bucket);
    if (failure !== undefined) {
      throw new CommandFailure(`The Job ${name} has failed. ${failure}`, pod);
    }
    const problem = podFailure(pod, context);
    if (problem !== undefined) throw new Failure(`The Job ${name} has failed. ${problem}`);
    if (state?.running === undefined) return { text: `The pod ${nameOf(pod)} is starting.` };

    // Lines of progress begin with a word, unlike the lines of a plan or of the JSON result.
    const last = (await readLog(objects, pod, 1)).trimEnd();
    const line = /^\w/.test(last) ? last : `The pod ${nameOf(pod)} is running.`;
    return { text: line, progress: line };
  });
  return result;
}

/**
 * Deletes the Jobs that this file has created for a cluster, except the one named `kept`, and waits
 * until their pods are gone. A forgotten command must not run beside a master.
 */
export async function deleteVolumeJobs(
  context: CommandContext,
  objects: Objects,
  cluster: string,
  kept?: string,
): Promise<void> {
  const selector = `${JOB_LABEL}=${cluster}`;
  for (const job of await objects.list("Job", selector)) {
    if (nameOf(job) !== kept) await objects.delete("Job", nameOf(job));
  }
  await waitUntilDone(context, { seconds: 120 }, async () => {
    // A pod on a lost node stays beyond its deadline, but can't run beside a master.
    const pods = (await objects.list("Pod", selector)).filter((pod) => !isOverdue(pod, context));
    const running = pods.find(
      ({ metadata, status }) => metadata?.labels?.["job-name"] !== kept && !hasEnded(status?.phase),
    );
    return running && { text: `Waiting for the pod ${nameOf(running)} to stop.` };
  });
}

/** Whether a deleted pod has outlasted its grace period, which happens on a lost node. */
export function isOverdue({ metadata }: V1Pod, { clock }: CommandContext): boolean {
  return Date.parse(String(metadata?.deletionTimestamp)) < clock.wallMs();
}

function hasEnded(phase: string | undefined): boolean {
  return phase === "Succeeded" || phase === "Failed";
}

/** Says that the Job has no pod yet, or throws if its pod was deleted. */
async function waitForPod(objects: Objects, job: V1Job): Promise<Pending> {
  const name = nameOf(job);
  const current = await objects.find("Job", name);
  const { failed = 0, succeeded = 0 } = current?.status ?? {};
  if (current === undefined || failed + succeeded > 0) {
    throw new Failure(`The Job ${name} or its pod was deleted before its result was read.`);
  }
  return { text: `The Job has no pod. See: kubectl ${objects.api.flags} describe job ${name}` };
}

function podFailure(pod: V1Pod, { clock }: CommandContext): string | undefined {
  if (pod.status?.phase === "Failed") return pod.status.message ?? "Its pod was stopped.";
  return podProblem(pod, clock.wallMs());
}

async function readLog({ api }: Objects, pod: V1Pod, lines: number): Promise<string> {
  const path = `/api/v1/namespaces/${api.namespace}/pods/${nameOf(pod)}/log`;
  const query = `container=${SIDECAR_CONTAINER}&tailLines=${lines}`;
  // A container that has just started may have no log yet.
  return (await unlessRefused(400, api.text(`${path}?${query}`))) ?? "";
}

async function jobManifest(objects: Objects, request: VolumeJob): Promise<object> {
  const { cluster, sidecar, name, command, mounts, node } = request;
  const withSecrets = withPullSecrets(cluster, sidecar.pullSecrets);
  const { metadata, spec } = commandPod(withSecrets, sidecar.image, command);

  // The kubelet can't mount a claim that a pod lists as two volumes.
  const claims = [...new Set(mounts.map(({ claim }) => claim))];
  for (const [index, claimName] of claims.entries()) {
    const own = mounts.filter(({ claim }) => claim === claimName);
    const volume = `claim-${index}`;
    const readOnly = own.every((mount) => mount.readOnly === true);
    spec.volumes?.push({ name: volume, persistentVolumeClaim: { claimName, readOnly } });
    for (const { claim: _claim, ...mount } of own) {
      spec.containers[0]?.volumeMounts?.push({ ...mount, name: volume });
    }
  }
  if (node !== undefined) spec.affinity = onNode(node);
  // The operator's ServiceAccount is deleted together with the resource.
  if ((await objects.find("ServiceAccount", spec.serviceAccountName ?? "")) === undefined) {
    delete spec.serviceAccountName;
  }

  const labels = { [JOB_LABEL]: cluster.metadata.name };
  const template = { metadata: { ...metadata, labels: { ...metadata?.labels, ...labels } }, spec };
  return { metadata: { name, labels }, spec: { backoffLimit: 0, template } };
}

/** Unlike `nodeName`, an affinity involves the scheduler, which provisions new volumes. */
function onNode(node: string): V1Affinity {
  const matchFields = [{ key: "metadata.name", operator: "In", values: [node] }];
  const required = { nodeSelectorTerms: [{ matchFields }] };
  return { nodeAffinity: { requiredDuringSchedulingIgnoredDuringExecution: required } };
}
