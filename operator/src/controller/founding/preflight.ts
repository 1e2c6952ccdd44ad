/**
 * A resource with `bootstrap.type: Adopt` may be created while the StatefulSet of the same name
 * still serves. No member starts then. Instead the operator tries everything that the members will
 * need, so that a mistake shows before the old master is stopped.
 */
import type { V1ContainerStatus, V1Job, V1Pod, V1StatefulSet } from "@kubernetes/client-node";
import { GROUP } from "../../../../api/src/group.ts";
import {
  FIELD_MANAGER,
  MANAGED_BY_LABEL,
  PREFLIGHT_ANNOTATION,
  RUN_LABEL,
} from "../../../../api/src/labels.ts";
import {
  SIDECAR_CONTAINER,
  type MetaMasterCluster,
  type PreflightStatus,
} from "../../../../crds/src/index.ts";
import type { Clock } from "../../../../sidecar/src/base/clock.ts";
import { digestOf } from "../../base/digest.ts";
import { nameOf, type Manifest } from "../../base/object.ts";
import { RejectedError } from "../../kube/api-errors.ts";
import type { ApiLookup } from "../../kube/api-lookup.ts";
import { createdAt } from "../../kube/job-pods.ts";
import type { ObjectStore } from "../../kube/object-store.ts";
import type { Writer } from "../../kube/writer.ts";
import type { Member } from "../../members/member.ts";
import { clusterObjects, render } from "../../objects/cluster-objects.ts";
import { namespaceOf, ownedMetadata } from "../../objects/metadata.ts";
import { preflightRole } from "../../objects/rbac.ts";
import { servedPorts } from "../../objects/served-ports.ts";
import { preflightPod } from "../../objects/stores/command-pods.ts";
import { withPullSecrets } from "../../objects/user-pod.ts";
import { nothing, wait } from "../action.ts";
import { refuseForeignObjects } from "../apply.ts";
import { commandFailure, podProblem } from "../backups/job-result.ts";
import type { ClusterState } from "../cluster-state.ts";
import { hasHadPrimary } from "../failover.ts";
import { creationObstacle } from "../placement/replacement-obstacle.ts";
import { specError } from "../validate.ts";

/** On the Job: the digest of what it checks. */
const CHECKED_ANNOTATION = `${GROUP}/checked`;
/** How long Kubernetes may take to create the Job's pod. */
const POD_CREATION_MS = 30_000;
/** The pause before failed checks are repeated. The cause may be outside of the resource. */
const RETRY_MS = 60_000;
/** How runtimes that don't report a missing program as an exit say that they have the image. */
const PROGRAM_MISSING: ReadonlySet<string> = new Set(["CreateContainerError", "RunContainerError"]);

export interface PreflightConfig {
  /** The sidecar's image, unless the spec sets one. */
  readonly image: string;
  readonly pullSecrets?: readonly string[];
  readonly clusterWide: boolean;
  readonly hasCertificate: boolean;
}

export interface PreflightDeps {
  readonly store: ObjectStore;
  readonly writer: Writer;
  readonly lookup: ApiLookup;
  readonly clock: Pick<Clock, "wallMs">;
}

interface Observed {
  readonly cluster: MetaMasterCluster;
  readonly members: readonly Member[];
  /** The operator's own StatefulSet. */
  readonly set: V1StatefulSet | undefined;
}

/** The StatefulSet that a cluster waits to replace. */
export type AwaitedSet = V1StatefulSet | "Gone";

type Result = Pick<PreflightStatus, "state" | "message">;

/** Runs the checks before an adoption. All of its state is in the status and in its Job. */
export class Preflight {
  readonly #config: PreflightConfig;
  readonly #deps: PreflightDeps;

  constructor(config: PreflightConfig, deps: PreflightDeps) {
    this.#config = config;
    this.#deps = deps;
  }

  /**
   * Returns the StatefulSet that this cluster waits to replace, or undefined if the members may
   * run. Once the checks have begun, the deletion of that StatefulSet is not enough, because it may
   * be an accident. The first claim must also have the cluster's label.
   */
  async awaitedSet({ cluster, members, set }: Observed): Promise<AwaitedSet | undefined> {
    const { store, lookup } = this.#deps;
    const { metadata, spec, status } = cluster;
    const hasStarted = set !== undefined || members.length > 0 || hasHadPrimary(status);
    if (spec.bootstrap.type !== "Adopt" || hasStarted) return undefined;

    const found = await lookup.statefulSet(metadata.name, namespaceOf(cluster));
    if (found === undefined) {
      const isHandedOver = store.listOf("PersistentVolumeClaim", cluster).length > 0;
      return status?.preflight === undefined || isHandedOver ? undefined : "Gone";
    }
    // The cache may not have the operator's own StatefulSet yet.
    return found.metadata?.labels?.[MANAGED_BY_LABEL] === FIELD_MANAGER ? undefined : found;
  }

  /**
   * Takes the next step of the checks, and returns the new `status.preflight`. The checks run again
   * when the spec, the sidecar's image or `PREFLIGHT_ANNOTATION` changes, and a minute after they
   * have failed.
   */
  async advance(cluster: MetaMasterCluster): Promise<PreflightStatus> {
    const { store, writer, clock } = this.#deps;
    const checked = this.#whatIsChecked(cluster);
    const known = cluster.status?.preflight;
    const before = known?.digest === checked.digest ? known : undefined;
    const statusOf = (result: Result): PreflightStatus => ({
      ...checked,
      ...result,
      time: new Date(clock.wallMs()).toISOString(),
    });
    const unchanged = before ?? statusOf({ state: "Running" });

    const job = store.get("Job", preflightName(cluster), namespaceOf(cluster));
    if (job === undefined) {
      if (!this.#isDue(before)) return unchanged;
      const error = await this.#start(cluster, checked.digest);
      return error === undefined ? unchanged : statusOf(failed(error));
    }

    // A Job that remained would count as failed, because its user's containers fail on purpose. It
    // is deleted only once the status has its result.
    const isOutdated = job.metadata?.annotations?.[CHECKED_ANNOTATION] !== checked.digest;
    if (isOutdated || !this.#isDue(before)) {
      await writer.delete(job);
      return unchanged;
    }
    const result = await this.#resultOf(cluster, job);
    return result === undefined ? unchanged : statusOf(result);
  }

  /** Returns the fields of `status.preflight` that say what the checks are about. */
  #whatIsChecked({ metadata, spec }: MetaMasterCluster): Omit<PreflightStatus, "state" | "time"> {
    const { pullSecrets = [] } = this.#config;
    const image = spec.sidecar.image ?? this.#config.image;
    const requestedAt = metadata.annotations?.[PREFLIGHT_ANNOTATION]?.slice(0, 64);
    return {
      digest: digestOf([metadata.uid, metadata.generation, image, pullSecrets, requestedAt]),
      image,
      ...(requestedAt === undefined ? {} : { requestedAt }),
      ...(pullSecrets.length === 0 ? {} : { imagePullSecrets: [...pullSecrets] }),
    };
  }

  /** Whether the checks have no result yet, or have failed long enough ago to be repeated. */
  #isDue(before: PreflightStatus | undefined): boolean {
    if (before === undefined || before.state === "Running") return true;
    const ageMs = this.#deps.clock.wallMs() - Date.parse(before.time);
    return before.state === "Failed" && ageMs >= RETRY_MS;
  }

  /**
   * Validates the spec, tries all of its objects in dry runs, and creates the Job. Returns the
   * first error, in which case no Job is created.
   */
  async #start(cluster: MetaMasterCluster, digest: string): Promise<string | undefined> {
    try {
      const error =
        specError(cluster, this.#config.hasCertificate) ??
        backupError(cluster) ??
        (await this.#tryObjects(cluster));
      if (error === undefined) await this.#deps.writer.create(this.#job(cluster, digest));
      return error;
    } catch (error) {
      if (!(error instanceof RejectedError)) throw error;
      return error.message;
    }
  }

  /**
   * Applies the members' ServiceAccount with the Job's rights, and tries all else in dry runs.
   * Returns why the StatefulSet, its pod or its volume would be refused. Throws a `RejectedError`
   * for other objects.
   */
  async #tryObjects(cluster: MetaMasterCluster): Promise<string | undefined> {
    const { store, writer, lookup } = this.#deps;
    const { image, pullSecrets, clusterWide } = this.#config;
    const rendering = render(cluster, image, pullSecrets);
    const served = servedPorts(rendering.template);
    const config = { image, rendering, served, clusterWide, replicas: cluster.spec.replicas };

    const manifests = clusterObjects(cluster, config);
    await refuseForeignObjects(manifests, this.#deps, cluster.metadata.name);

    for (const manifest of manifests) {
      const current = store.current(manifest);
      if (manifest.kind === "ServiceAccount" || manifest.kind === "RoleBinding") {
        await writer.apply(manifest, current);
      } else if (manifest.kind === "Role") {
        await writer.dryRun(manifest, current);
        await writer.apply(preflightRole(cluster), current);
      } else if (manifest.kind === "StatefulSet") {
        // The old StatefulSet still has the real name.
        const metadata = { ...manifest.metadata, name: preflightName(cluster) };
        const { admitted, refusal } = await lookup.dryRunCreate({ ...manifest, metadata });
        if (admitted === undefined) return `The API server refuses the StatefulSet: ${refusal}`;
        const obstacle = await creationObstacle(`${metadata.name}-0`, admitted, this.#deps);
        if (obstacle !== undefined) return `A member could not start, because ${obstacle}`;
      } else {
        await writer.dryRun(manifest, current);
      }
    }
    return undefined;
  }

  #job(cluster: MetaMasterCluster, digest: string): Manifest<V1Job> {
    const { image, pullSecrets } = this.#config;
    const metadata = ownedMetadata(cluster, preflightName(cluster));
    return {
      apiVersion: "batch/v1",
      kind: "Job",
      metadata: {
        ...metadata,
        labels: { ...metadata.labels, [RUN_LABEL]: "preflight" },
        annotations: { [CHECKED_ANNOTATION]: digest },
      },
      spec: {
        backoffLimit: 0,
        template: preflightPod(withPullSecrets(cluster, pullSecrets), image),
      },
    };
  }

  /** Reads the result of the Job from its pod. Returns undefined while there is none yet. */
  async #resultOf(cluster: MetaMasterCluster, job: V1Job): Promise<Result | undefined> {
    const nowMs = this.#deps.clock.wallMs();
    const pod = await this.#deps.lookup.podOfJob(job);
    if (pod !== undefined) return podResult(cluster, pod, nowMs);
    if (nowMs - Date.parse(createdAt(job)) < POD_CREATION_MS) return undefined;
    return failed(`The Job ${nameOf(job)} got no pod. See: kubectl get events`);
  }
}

/** Returns what the conditions `Progressing` and `Degraded` say about the checks. */
export function reportOf(
  { metadata }: MetaMasterCluster,
  { state, message = "" }: PreflightStatus,
  awaited: AwaitedSet,
): Pick<ClusterState, "action" | "specProblem"> {
  if (awaited === "Gone") {
    const specProblem = `The StatefulSet ${metadata.name} was deleted without a cutover, so no master runs. Create it again, and then run: kubectl metamaster cutover ${metadata.name}`;
    return { action: nothing, specProblem };
  }
  if (state === "Failed") {
    return { action: nothing, specProblem: `A preflight check has failed. ${message}` };
  }
  if (state === "Running") return { action: wait("Updating", "The preflight checks are running.") };
  const next = `To replace the StatefulSet, run: kubectl metamaster cutover ${metadata.name}`;
  return { action: wait("UpdatePaused", `The preflight checks have passed. ${next}`) };
}

/**
 * Judges the pod of the preflight checks. They have passed once the command has succeeded, and the
 * kubelet has tried to start each of the user's containers. Undefined: the pod is still at work.
 */
export function podResult(
  cluster: MetaMasterCluster,
  pod: V1Pod,
  nowMs: number,
): Result | undefined {
  const { status = {} } = pod;
  const { containerStatuses = [] } = status;
  const failure = commandFailure(pod, cluster.spec.bucket);
  if (failure !== undefined) return failed(failure);

  // Admission may have added containers that never exit, such as the proxy of a service mesh.
  const own = preflightPod(cluster, "").spec.containers.map(({ name }) => name);
  const done = containerStatuses.filter(
    (each) => each.state?.terminated !== undefined || lacksProgram(each),
  );
  if (own.every((name) => done.some((each) => each.name === name))) return { state: "Passed" };

  const pending = containerStatuses.filter((each) => !done.includes(each));
  const problem = podProblem({ ...pod, status: { ...status, containerStatuses: pending } }, nowMs);
  if (problem !== undefined) return failed(problem);
  return status.phase === "Failed" ? failed(status.message ?? "The pod has failed.") : undefined;
}

/** Whether this is a user's container whose image the runtime has, but can't start. */
function lacksProgram({ name, state }: V1ContainerStatus): boolean {
  return name !== SIDECAR_CONTAINER && PROGRAM_MISSING.has(state?.waiting?.reason ?? "");
}

/**
 * Returns an error if the spec has backups. The members would wait for the check of the backup
 * store, which runs only after the old master has stopped.
 */
function backupError({ spec }: MetaMasterCluster): string | undefined {
  if (spec.backup === undefined) return undefined;
  return "spec.backup can't be checked before the adoption. Remove it now, and add it after the cutover.";
}

function failed(message: string): Result {
  return { state: "Failed", message: message.slice(0, 900) };
}

/** Returns the name of the Job, which also serves as the StatefulSet's name in the dry run. */
function preflightName({ metadata }: MetaMasterCluster): string {
  return `${metadata.name}-preflight`;
}
