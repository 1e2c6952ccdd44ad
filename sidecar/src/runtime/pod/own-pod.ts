import { KEEPER_PREFIX } from "../../../../api/src/image-keepers.ts";
import { MASTER_ANNOTATION } from "../../../../api/src/labels.ts";
import { hasCode, MetaMasterError } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import type { Member } from "../../member/member.ts";
import { withLastLogLines, type Failure } from "../../../../api/src/failure-causes.ts";
import { field, fieldsOf, itemsOf } from "../../base/text/json.ts";
import type { KubeClient } from "../kube/kube-client.ts";
import { isNotFound } from "../kube/kube-errors.ts";
import type { ClusterPods, MetadataPatch, PodResource } from "./cluster-pods.ts";

/** The facts about a pod that the sidecar uses. */
export interface PodView {
  readonly name: string;
  readonly resourceVersion: string;
  readonly annotations: Readonly<Record<string, unknown>>;
  readonly labels: Readonly<Record<string, unknown>>;
  /** The pod was deleted, and its containers are being stopped. */
  readonly isTerminating: boolean;
  /**
   * The kubelet has started a container that is not an init container. From then on it restarts
   * that container without asking the gate.
   */
  readonly masterStarted: boolean;
  /**
   * The kubelet last reported the master's container as ready. Unlike the pod's Ready condition,
   * this stays true when the node is not Ready.
   */
  readonly masterReady: boolean;
  /** How the master's container last exited, if it is in CrashLoopBackOff. */
  readonly backOff: Failure | undefined;
  /**
   * The sidecar and the watchdog were both restarted. If both exit again, the kubelet may delay
   * both restarts for longer than a lease.
   */
  readonly sidecarsRestarted: boolean;
  /** The sidecar or the watchdog was restarted, for example with the node. */
  readonly anySidecarRestarted: boolean;
  /** When the pod was deleted, or else when it was created. */
  readonly changedWallMs?: number;
  /** Which image the kubelet has failed to pull, and why. */
  readonly pullFailure?: string | undefined;
  /** A keeper (api/src/image-keepers.ts) doesn't run, so the node may lack its image. */
  readonly lacksImage?: boolean;
  /** The user's template has no container but the master's. */
  readonly isMasterAlone?: boolean;
  /** The master's container. Undefined if no annotation of the pod says which one that is. */
  readonly master?: MasterView | undefined;
}

/** What a pod's spec and status say about the master's container. */
export interface MasterView {
  /** The pod's address. */
  readonly host: string;
  /** The TCP ports that the container lists. */
  readonly ports: readonly number[];
  readonly isReady: boolean;
  /** When and how the container last exited. `wallMs` has a precision of one second. */
  readonly exit: { readonly wallMs: number; readonly failure: Failure } | undefined;
}

/**
 * The names that the operator gives to the containers of the sidecar and the watchdog.
 * `sidecarsRestarted` stays false in a pod that uses other names.
 */
const SIDECAR_CONTAINERS: readonly string[] = ["metamaster", "metamaster-watchdog"];

interface PodIdentity {
  readonly name: string;
  readonly uid: string;
}

/**
 * Reads, watches, patches and deletes the pod that this process runs in. It checks the UID, because
 * another pod may take the same name.
 */
export class OwnPod {
  readonly #client: KubeClient;
  readonly #pods: ClusterPods;
  readonly #name: string;
  readonly #uid: string;
  #wasFound = false;

  constructor(client: KubeClient, pods: ClusterPods, { name, uid }: PodIdentity) {
    this.#client = client;
    this.#pods = pods;
    this.#name = name;
    this.#uid = uid;
  }

  /** Changes this pod's labels and annotations. Rejects if another pod has taken its name. */
  async patch(metadata: MetadataPatch, signal: AbortSignal): Promise<void> {
    await this.#pods.patch(this.#name, { ...metadata, uid: this.#uid }, signal);
  }

  /**
   * Deletes this pod, so that its StatefulSet creates a new one. Succeeds if it is gone already.
   * Call it only through `replacePod`.
   */
  async delete(signal: AbortSignal): Promise<void> {
    try {
      await this.#client.remove(
        this.#pods.resource(this.#name),
        { preconditions: { uid: this.#uid } },
        signal,
      );
    } catch (error) {
      // It is gone, or another pod has its name by now.
      if (!isNotFound(error) && !hasCode(error, "KubeConflict")) throw error;
    }
  }

  /**
   * Asks the API server whether this pod's node is cordoned. Returns false without the permission
   * to read nodes.
   */
  async isOnCordonedNode(signal: AbortSignal): Promise<boolean> {
    const name = field(await this.#read(signal), "spec", "nodeName");
    if (typeof name !== "string") return false;
    try {
      const node = await this.#client.get(
        { group: "", version: "v1", resource: "nodes", name },
        signal,
      );
      return field(node, "spec", "unschedulable") === true;
    } catch (error) {
      if (hasCode(error, "KubeAccessDenied", "KubeTokenRejected")) return false;
      throw error;
    }
  }

  /** Reads all pods of the cluster, including this one. */
  async clusterPods(signal: AbortSignal): Promise<readonly PodView[]> {
    const views: PodView[] = [];
    for await (const pod of this.#pods.all(signal)) views.push(podView(pod));
    return views;
  }

  /**
   * Reads this pod. Returns undefined if it is gone, even if another pod now has its name. Rejects
   * with `KubeNotFound` if it was never found.
   */
  async get(signal: AbortSignal): Promise<PodView | undefined> {
    const pod = await this.#read(signal);
    return pod === undefined ? undefined : podView(pod);
  }

  /**
   * Yields this pod's state now and after every change, until `signal` aborts or a request fails.
   * Once the pod is gone, yields undefined and returns. `forMs` is the duration of each watch
   * request.
   */
  async *changes(forMs: number, signal: AbortSignal): AsyncGenerator<PodView | undefined> {
    const resource = this.#pods.resource(this.#name);
    for (;;) {
      const pod = await this.#read(signal);
      if (pod === undefined) {
        yield undefined;
        return;
      }
      yield podView(pod);
      yield* this.#changesAfter(resource, versionOf(pod), forMs, signal);
    }
  }

  /**
   * Yields each state of this pod after the version `from`, and renews the watch every `forMs`.
   * Returns when the watch shows a deletion, or another pod with this name. The caller must then
   * read the pod again.
   */
  async *#changesAfter(
    resource: PodResource,
    from: string,
    forMs: number,
    signal: AbortSignal,
  ): AsyncGenerator<PodView | undefined> {
    for (let resourceVersion = from; ;) {
      for await (const { type, object } of this.#client.watch(
        resource,
        { resourceVersion, forMs },
        signal,
      )) {
        resourceVersion = versionOf(object);
        if (type === "BOOKMARK") continue;
        if (type === "DELETED" || !this.#isThis(object)) return;
        yield podView(object);
      }
    }
  }

  /**
   * Reads this pod's object, and remembers that it was found. Returns undefined if the pod has
   * disappeared since an earlier read. Throws `KubeNotFound` if it was never found, because the
   * configured name or UID must then be wrong.
   */
  async #read(signal: AbortSignal): Promise<unknown> {
    const pod = await this.#pods.get(this.#name, signal);
    if (this.#isThis(pod)) {
      this.#wasFound = true;
      return pod;
    }
    if (this.#wasFound) return undefined;
    throw new MetaMasterError(
      "KubeNotFound",
      `There is no pod ${this.#client.namespace}/${this.#name} with the UID ${this.#uid}.`,
      { hint: "Set `member` from metadata.name, and `election.podUid` from metadata.uid." },
    );
  }

  /** Returns whether a pod object has the UID of this pod. */
  #isThis(pod: unknown): boolean {
    return field(pod, "metadata", "uid") === this.#uid;
  }
}

/** What `replacePod` uses. */
export interface ReplacePodDeps {
  readonly pod: Pick<OwnPod, "delete">;
  readonly member: Pick<Member, "holdsBacklog">;
  readonly logger: Logger;
}

/** The log line that says why a pod is replaced. */
interface Replacement {
  readonly message: string;
  readonly fields?: Readonly<Record<string, unknown>>;
  readonly level?: "info" | "warn";
}

/**
 * Logs why this pod is replaced, and deletes it. Throws `KubePodNeeded` instead while its member
 * holds a backlog, because a new pod could not take its place without the bucket. The caller's task
 * then reports the wait as a problem, and decides again at its next attempt.
 */
export async function replacePod(
  { pod, member, logger }: ReplacePodDeps,
  { message, fields = {}, level = "info" }: Replacement,
  signal: AbortSignal,
): Promise<void> {
  if (member.holdsBacklog()) {
    throw new MetaMasterError(
      "KubePodNeeded",
      "This pod must be replaced, but stays for now, because the service depends on it while the bucket is unavailable.",
      {
        hint: "If only new pods can end the outage, for example with new credentials in environment variables, delete the pods of the primary and its successor, and keep their volumes.",
      },
    );
  }

  logger[level](fields, message);
  await pod.delete(signal);
}

/**
 * Extracts the facts that the sidecar uses from a pod object. If no annotation says which container
 * is the master's, all containers except init containers count.
 */
export function podView(pod: unknown): PodView {
  const annotations = fieldsOf(field(pod, "metadata", "annotations"));
  const statuses = itemsOf(field(pod, "status", "containerStatuses"));
  const master = annotations[MASTER_ANNOTATION];
  const masters = statuses.filter((each) => master === undefined || field(each, "name") === master);
  const backingOff = masters.find(
    (each) => field(each, "state", "waiting", "reason") === "CrashLoopBackOff",
  );
  return {
    name: String(field(pod, "metadata", "name")),
    resourceVersion: versionOf(pod),
    annotations,
    labels: fieldsOf(field(pod, "metadata", "labels")),
    isTerminating: field(pod, "metadata", "deletionTimestamp") !== undefined,
    masterStarted: statuses.some((each) => masterStarted(each)),
    masterReady: masters.length > 0 && masters.every((each) => field(each, "ready") === true),
    sidecarsRestarted: SIDECAR_CONTAINERS.every((name) => hasRestarted(pod, name)),
    anySidecarRestarted: SIDECAR_CONTAINERS.some((name) => hasRestarted(pod, name)),
    backOff: backingOff === undefined ? undefined : exitOf(lastTerminationOf(backingOff)),
    ...imageFacts(pod, masters),
    changedWallMs: changedWallMsOf(field(pod, "metadata")),
    master: typeof master === "string" ? masterView(pod, master) : undefined,
  };
}

/** The reasons for which a container waits after a failed pull. */
const PULL_FAILURES: ReadonlySet<unknown> = new Set([
  "ErrImagePull",
  "ImagePullBackOff",
  "ErrImageNeverPull",
  "InvalidImageName",
  "RegistryUnavailable",
]);

/**
 * Extracts from a pod object which containers it has, and whether the images for the master's start
 * are there. `masters` has the status of the master's container.
 */
function imageFacts(
  pod: unknown,
  masters: readonly unknown[],
): Pick<PodView, "pullFailure" | "lacksImage" | "isMasterAlone"> {
  const listed = (part: string, ...lists: string[]): unknown[] =>
    lists.flatMap((list) => itemsOf(field(pod, part, list)));
  const names = listed("spec", "initContainers", "containers").map(nameOf);
  const statuses = [...listed("status", "initContainerStatuses"), ...masters];

  const failed = statuses.find((each) =>
    PULL_FAILURES.has(field(each, "state", "waiting", "reason")),
  );
  const why =
    field(failed, "state", "waiting", "message") ?? field(failed, "state", "waiting", "reason");
  const running = statuses
    .filter((each) => field(each, "state", "running") !== undefined)
    .map(nameOf);
  const keepers = names.filter((name) => name.startsWith(KEEPER_PREFIX));
  return {
    pullFailure:
      failed === undefined
        ? undefined
        : `the image ${String(field(failed, "image"))} can't be pulled: ${String(why)}`,
    lacksImage: keepers.some((name) => !running.includes(name)),
    isMasterAlone: names.filter((name) => !SIDECAR_CONTAINERS.includes(name)).length === 1,
  };
}

function changedWallMsOf(metadata: unknown): number {
  // A pod's `deletionTimestamp` is the end of its grace period.
  const graceMs = 1000 * Number(field(metadata, "deletionGracePeriodSeconds") ?? 0);
  const deletedMs = Date.parse(String(field(metadata, "deletionTimestamp"))) - graceMs;
  return deletedMs || Date.parse(String(field(metadata, "creationTimestamp")));
}

function nameOf(container: unknown): string {
  return String(field(container, "name"));
}

/** Returns `ImageNotPulled` if the pod's containers could not start at once, or else undefined. */
export function imageObstacle(view: PodView | undefined): Error | undefined {
  if (view?.lacksImage !== true) return undefined;
  const { pullFailure } = view;
  const why = pullFailure ?? "the kubelet is still pulling an image";
  return new MetaMasterError("ImageNotPulled", `Its pod can't start yet, because ${why}.`, {
    details: { isExpected: pullFailure === undefined },
  });
}

/**
 * Extracts the address, ports, readiness and last exit of the container `name` from a pod object.
 */
function masterView(pod: unknown, name: string): MasterView {
  const named = (list: unknown): unknown =>
    itemsOf(list).find((each) => field(each, "name") === name);
  const status = named(field(pod, "status", "containerStatuses"));
  const ended = field(status, "state", "terminated") ?? lastTerminationOf(status);
  const wallMs = Date.parse(String(field(ended, "finishedAt")));
  const host = field(pod, "status", "podIP");
  return {
    host: typeof host === "string" ? host : "127.0.0.1",
    ports: itemsOf(field(named(field(pod, "spec", "containers")), "ports"))
      .filter((port) => (field(port, "protocol") ?? "TCP") === "TCP")
      .map((port) => Number(field(port, "containerPort"))),
    isReady: field(status, "ready") === true,
    exit: ended === undefined ? undefined : { wallMs, failure: exitOf(ended) },
  };
}

/** Returns the `terminated` state of a container's previous run, or undefined if there is none. */
function lastTerminationOf(status: unknown): unknown {
  return field(status, "lastState", "terminated");
}

/**
 * Converts a container's `terminated` state to a failure with its exit code and message. With
 * `terminationMessagePolicy: FallbackToLogsOnError`, the message is the end of the container's
 * log.
 */
function exitOf(ended: unknown): Failure {
  const code = field(ended, "exitCode");
  if (typeof code !== "number") return { cause: "Exited", reason: "its container keeps exiting" };

  const reason = field(ended, "reason");
  const message = field(ended, "message");
  const why = typeof reason === "string" && reason !== "Error" ? ` (${reason})` : "";
  const log = typeof message === "string" ? message : "";
  return {
    cause: "Exited",
    code: String(code),
    reason: withLastLogLines(`it exited with code ${code}${why}`, log),
  };
}

/** Returns whether the init container with this name has restarted at least once. */
function hasRestarted(pod: unknown, name: string): boolean {
  return itemsOf(field(pod, "status", "initContainerStatuses")).some(
    (each) => field(each, "name") === name && Number(field(each, "restartCount") ?? 0) > 0,
  );
}

/** Returns whether a container's status shows that the kubelet has ever started it. */
function masterStarted(status: unknown): boolean {
  if (Number(field(status, "restartCount") ?? 0) > 0) return true;
  return (
    field(status, "state", "running") !== undefined ||
    field(status, "state", "terminated") !== undefined
  );
}

/** Returns the object's `resourceVersion`, or "" if it has none. */
function versionOf(object: unknown): string {
  const version = field(object, "metadata", "resourceVersion");
  return typeof version === "string" ? version : "";
}
