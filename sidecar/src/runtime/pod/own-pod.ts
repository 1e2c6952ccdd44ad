import { MASTER_ANNOTATION } from "../../../../api/src/labels.ts";
import { hasCode, MetaMasterError } from "../../base/errors.ts";
import { withLines, type Failure } from "../../../../api/src/failure-causes.ts";
import { field, fieldsOf, itemsOf } from "../../base/text/json.ts";
import type { KubeClient } from "../kube/kube-client.ts";
import type { ClusterPods, MetadataPatch, PodResource } from "./cluster-pods.ts";

export interface PodView {
  readonly name: string;
  readonly resourceVersion: string;
  readonly annotations: Readonly<Record<string, unknown>>;
  readonly labels: Readonly<Record<string, unknown>>;
  /** It was deleted, and its containers are being stopped. */
  readonly isTerminating: boolean;
  /**
   * The kubelet has started a container that is not an init container. From then on it restarts
   * that container without asking the gate.
   */
  readonly masterStarted: boolean;
  /** The kubelet's last word. Unlike the pod's condition, it stays when the node is not Ready. */
  readonly masterReady: boolean;
  /** How the container that is in CrashLoopBackOff last ended; undefined if there is none. */
  readonly backOff: Failure | undefined;
  /**
   * Sidecar and watchdog were both restarted. If both end again, the kubelet may back off from both
   * for longer than a lease.
   */
  readonly sidecarsRestarted: boolean;
  /** Undefined in a pod that doesn't name the master's container. */
  readonly master?: MasterView | undefined;
}

export interface MasterView {
  /** The pod's address. */
  readonly host: string;
  /** The TCP ports that the container lists. */
  readonly ports: readonly number[];
  readonly isReady: boolean;
  /** When the container last ended, in whole seconds, and how. */
  readonly exit: { readonly wallMs: number; readonly failure: Failure } | undefined;
}

/** The operator's names; `sidecarsRestarted` stays false in a pod that uses others. */
const SIDECAR_CONTAINERS: readonly string[] = ["metamaster", "metamaster-watchdog"];

interface PodIdentity {
  readonly name: string;
  readonly uid: string;
}

/** The pod that this process runs in. Another pod may take its name, but not its UID. */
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

  async patch(metadata: MetadataPatch, signal: AbortSignal): Promise<void> {
    await this.#pods.patch(this.#name, { ...metadata, uid: this.#uid }, signal);
  }

  /** Its controller (a StatefulSet) then creates a new pod. No error if the pod is gone already. */
  async delete(signal: AbortSignal): Promise<void> {
    try {
      await this.#client.remove(
        this.#pods.resource(this.#name),
        { preconditions: { uid: this.#uid } },
        signal,
      );
    } catch (error) {
      // It is gone, or another pod has its name by now.
      if (!hasCode(error, "KubeNotFound") && !hasCode(error, "KubeConflict")) throw error;
    }
  }

  /** False without the right to read nodes. */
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

  /** Includes this pod. */
  async clusterPods(signal: AbortSignal): Promise<readonly PodView[]> {
    const views: PodView[] = [];
    for await (const pod of this.#pods.all(signal)) views.push(podView(pod));
    return views;
  }

  /** Undefined: the pod is gone; another one may have its name. */
  async get(signal: AbortSignal): Promise<PodView | undefined> {
    const pod = await this.#read(signal);
    return pod === undefined ? undefined : podView(pod);
  }

  /**
   * The pod now and after every change, until `signal` aborts or a request fails. Yields undefined
   * and ends once the pod is gone.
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
      yield* this.#after(resource, versionOf(pod), forMs, signal);
    }
  }

  /** Ends when the watch shows a deletion or another pod of that name: then read the pod again. */
  async *#after(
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

  /** A pod that was never found is not gone: its name or its UID is wrong. */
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

  #isThis(pod: unknown): boolean {
    return field(pod, "metadata", "uid") === this.#uid;
  }
}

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
    sidecarsRestarted: sidecarsRestarted(pod),
    backOff: backingOff === undefined ? undefined : exitOf(lastEndOf(backingOff)),
    master: typeof master === "string" ? masterView(pod, master) : undefined,
  };
}

function masterView(pod: unknown, name: string): MasterView {
  const named = (list: unknown): unknown =>
    itemsOf(list).find((each) => field(each, "name") === name);
  const status = named(field(pod, "status", "containerStatuses"));
  const ended = field(status, "state", "terminated") ?? lastEndOf(status);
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

function lastEndOf(status: unknown): unknown {
  return field(status, "lastState", "terminated");
}

/**
 * The message has the end of the container's log if the container asks for it, with
 * `terminationMessagePolicy: FallbackToLogsOnError`.
 */
function exitOf(ended: unknown): Failure {
  const code = field(ended, "exitCode");
  if (typeof code !== "number") return { cause: "Exited", reason: "its container keeps ending" };
  const [reason, message] = [field(ended, "reason"), field(ended, "message")];
  const why = typeof reason === "string" && reason !== "Error" ? ` (${reason})` : "";
  const log = typeof message === "string" ? message : "";
  return {
    cause: "Exited",
    code: String(code),
    reason: withLines(`it exited with code ${code}${why}`, log),
  };
}

function sidecarsRestarted(pod: unknown): boolean {
  const statuses = itemsOf(field(pod, "status", "initContainerStatuses"));
  return SIDECAR_CONTAINERS.every((name) =>
    statuses.some(
      (each) => field(each, "name") === name && Number(field(each, "restartCount") ?? 0) > 0,
    ),
  );
}

function masterStarted(status: unknown): boolean {
  if (Number(field(status, "restartCount") ?? 0) > 0) return true;
  return (
    field(status, "state", "running") !== undefined ||
    field(status, "state", "terminated") !== undefined
  );
}

function versionOf(object: unknown): string {
  const version = field(object, "metadata", "resourceVersion");
  return typeof version === "string" ? version : "";
}
