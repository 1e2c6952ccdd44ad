import type {
  V1EndpointSlice,
  V1Lease,
  V1Node,
  V1PersistentVolumeClaim,
  V1Pod,
  V1Service,
} from "@kubernetes/client-node";
import { CLUSTER_LABEL } from "../../api/src/labels.ts";
import type { MetaMasterCluster, Status } from "../../crds/src/index.ts";
import { nothing } from "../../operator/src/controller/action.ts";
import type { ClusterState } from "../../operator/src/controller/cluster-state.ts";
import { clientServicesOf } from "../../operator/src/controller/conditions/user-services.ts";
import { statusOf } from "../../operator/src/controller/status.ts";
import type { Member } from "../../operator/src/members/member.ts";
import { observeMembers } from "../../operator/src/members/observe-members.ts";
import { NODE_LEASES, NodeCheck } from "../../operator/src/members/node-check.ts";
import { ReplicationLag } from "../../operator/src/members/replication-lag.ts";
import type { Clock } from "../../sidecar/src/base/clock.ts";
import { Objects } from "./adoption/objects.ts";
import { findCluster } from "./find-cluster.ts";
import { ApiError, type KubeApi } from "./kube-api.ts";
import { MemberReader } from "./member-reader.ts";

/**
 * The pause before the members are asked again. If a standby is a few entries behind, its lag is
 * known only after a second answer.
 */
const AGAIN_MS = 400;
const ATTEMPTS = 3;

/** The state of a cluster at one moment, as the plugin sees it. */
export interface Observation {
  /** The resource. Its `status` is what the operator last wrote, and may be out of date. */
  readonly cluster: MetaMasterCluster;
  readonly members: readonly Member[];
  /** The current status, computed from the members' own answers with the operator's code. */
  readonly status: Status;
  /** Pods that were asked and didn't answer. Any of them may be the primary. */
  readonly silent: ReadonlySet<string>;
  readonly nowMs: number;
}

/** Returns the API path that lists the pods of a cluster's members. */
export function podsPath({ metadata }: MetaMasterCluster): string {
  const selector = encodeURIComponent(`${CLUSTER_LABEL}=${metadata.name}`);
  return `/api/v1/namespaces/${metadata.namespace ?? ""}/pods?labelSelector=${selector}`;
}

/** Returns the API path that lists a cluster's EndpointSlices. */
function slicesPath({ metadata }: MetaMasterCluster): string {
  const selector = encodeURIComponent(`${CLUSTER_LABEL}=${metadata.name}`);
  return `/apis/discovery.k8s.io/v1/namespaces/${metadata.namespace ?? ""}/endpointslices?labelSelector=${selector}`;
}

/** Returns the API path that lists the claims of a cluster's members. */
function claimsPath({ metadata }: MetaMasterCluster): string {
  const selector = encodeURIComponent(`${CLUSTER_LABEL}=${metadata.name}`);
  return `/api/v1/namespaces/${metadata.namespace ?? ""}/persistentvolumeclaims?labelSelector=${selector}`;
}

/** Reads the state of one cluster, once or repeatedly. Doesn't need the operator. */
export class Observer {
  readonly #api: KubeApi;
  readonly #clock: Clock;
  readonly #name: string | undefined;
  readonly #lag: ReplicationLag;
  readonly #reader: MemberReader;
  readonly #nodes: NodeCheck;

  constructor(api: KubeApi, clock: Clock, name: string | undefined) {
    this.#api = api;
    this.#clock = clock;
    this.#name = name;
    this.#lag = new ReplicationLag(clock);
    this.#reader = new MemberReader(api, clock);
    const leases = `/apis/coordination.k8s.io/v1/namespaces/${NODE_LEASES}/leases`;
    // Errors are ignored, because most users are not permitted to read nodes and their Leases.
    this.#nodes = new NodeCheck({
      clock,
      node: (node) =>
        api
          .get<V1Node>(`/api/v1/nodes/${node}`)
          .catch((error: unknown) => (isMissing(error) ? "Gone" : undefined)),
      lease: (node) => api.get<V1Lease>(`${leases}/${node}`).catch(() => undefined),
    });
  }

  /**
   * Fetches the cluster and its Kubernetes objects, asks each member for its report, and computes
   * the current status. Asks up to three times while a standby's lag is unknown, but only once if
   * that needs `kubectl exec`. Changes nothing in the cluster.
   */
  async observe(): Promise<Observation> {
    const cluster = await findCluster(this.#api, this.#name);
    const pods = await this.#api.list<V1Pod>(podsPath(cluster));
    const slices = await this.#api.list<V1EndpointSlice>(slicesPath(cluster));

    this.#reader.reset();
    let members = await this.#askMembers(cluster, pods, slices);
    for (let attempt = 1; attempt < ATTEMPTS; attempt++) {
      if (this.#reader.isSlow || !members.some(isLagUnknown)) break;
      await this.#clock.sleep(AGAIN_MS);
      members = await this.#askMembers(cluster, pods, slices);
    }
    members = await this.#nodes.examine(members);

    const service = await this.#fetchPrimaryService(cluster);
    const nowMs = this.#clock.wallMs();
    const { replicas } = cluster.spec;
    const status = statusOf({
      cluster,
      members,
      service,
      slices,
      ...(await this.#fetchAdoptedObjects(cluster, members)),
      action: nothing,
      replicas,
      nowMs,
    });
    return { cluster, members, status, silent: new Set(this.#reader.failures.keys()), nowMs };
  }

  /** Fetches the user's objects that decide whether an adopted master serves. */
  async #fetchAdoptedObjects(
    cluster: MetaMasterCluster,
    members: readonly Member[],
  ): Promise<Pick<ClusterState, "oldSet" | "userServices">> {
    const isWaiting = cluster.status?.preflight !== undefined && members.length === 0;
    if (!isWaiting && clientServicesOf(cluster).length === 0) return {};

    const objects = new Objects(this.#api);
    const userServices = await objects.list("Service", `!${CLUSTER_LABEL}`);
    if (!isWaiting) return { userServices };
    const oldSet = (await objects.find("StatefulSet", cluster.metadata.name)) ?? "Gone";
    return { userServices, oldSet };
  }

  /** Fetches the Service `<name>-primary`. Returns undefined if it doesn't exist. */
  async #fetchPrimaryService({ metadata }: MetaMasterCluster): Promise<V1Service | undefined> {
    const path = `/api/v1/namespaces/${metadata.namespace ?? ""}/services/${metadata.name}-primary`;
    return await this.#api.get<V1Service>(path).catch((error: unknown) => {
      if (isMissing(error)) return undefined;
      throw error;
    });
  }

  /**
   * Asks each pod for its report, and returns the members. If a member doesn't answer and its pod
   * shows no failure, `podFailure` holds the reason why the request failed.
   */
  async #askMembers(
    cluster: MetaMasterCluster,
    pods: readonly V1Pod[],
    slices: readonly V1EndpointSlice[],
  ): Promise<Member[]> {
    // The claims only explain why a pod has no node, and not every user may read them.
    const claims = pods.some(({ spec }) => spec?.nodeName === undefined)
      ? await this.#api.list<V1PersistentVolumeClaim>(claimsPath(cluster)).catch(() => [])
      : [];
    const members = await observeMembers(cluster, {
      pods,
      slices,
      claims,
      nodeNamed: () => undefined,
      lag: this.#lag,
      readReport: (_url, pod) => this.#reader.read(pod),
    });
    return members.map((member) => ({
      ...member,
      podFailure: member.podFailure ?? this.#reader.failures.get(member.name),
    }));
  }
}

/** Returns whether the error is a 404 response of the API server. */
function isMissing(error: unknown): boolean {
  return error instanceof ApiError && error.status === 404;
}

/** Returns whether the member is a standby whose lag is not known. */
function isLagUnknown({ role, lagSeconds }: Member): boolean {
  return role === "Standby" && lagSeconds === undefined;
}
