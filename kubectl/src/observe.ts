import type { V1EndpointSlice, V1Lease, V1Node, V1Pod, V1Service } from "@kubernetes/client-node";
import { CLUSTER_LABEL } from "../../api/src/labels.ts";
import type { MetaMasterCluster, Status } from "../../crds/src/index.ts";
import { nothing } from "../../operator/src/controller/action.ts";
import { statusOf } from "../../operator/src/controller/status.ts";
import type { Member } from "../../operator/src/members/member.ts";
import { observeMembers } from "../../operator/src/members/observe-members.ts";
import { NODE_LEASES, NodeCheck } from "../../operator/src/members/node-check.ts";
import { ReplicationLag } from "../../operator/src/members/replication-lag.ts";
import type { Clock } from "../../sidecar/src/base/clock.ts";
import { findCluster } from "./find-cluster.ts";
import { ApiError, type KubeApi } from "./kube-api.ts";
import { MemberReader } from "./member-reader.ts";

/** The lag of a standby that is a few entries behind is known only after a second answer. */
const AGAIN_MS = 400;
const ATTEMPTS = 3;

export interface Observation {
  readonly cluster: MetaMasterCluster;
  readonly members: readonly Member[];
  /** Computed from the members' own answers, as the operator does it. */
  readonly status: Status;
  /** Pods that were asked and didn't answer. Any of them may be the primary. */
  readonly silent: ReadonlySet<string>;
  readonly nowMs: number;
}

export function podsPath({ metadata }: MetaMasterCluster): string {
  const selector = encodeURIComponent(`${CLUSTER_LABEL}=${metadata.name}`);
  return `/api/v1/namespaces/${metadata.namespace ?? ""}/pods?labelSelector=${selector}`;
}

function slicesPath({ metadata }: MetaMasterCluster): string {
  const selector = encodeURIComponent(`${CLUSTER_LABEL}=${metadata.name}`);
  return `/apis/discovery.k8s.io/v1/namespaces/${metadata.namespace ?? ""}/endpointslices?labelSelector=${selector}`;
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
    // Most users may not read these.
    this.#nodes = new NodeCheck({
      clock,
      node: (node) =>
        api
          .get<V1Node>(`/api/v1/nodes/${node}`)
          .catch((error: unknown) => (isMissing(error) ? "Gone" : undefined)),
      lease: (node) => api.get<V1Lease>(`${leases}/${node}`).catch(() => undefined),
    });
  }

  async observe(): Promise<Observation> {
    const cluster = await findCluster(this.#api, this.#name);
    const pods = await this.#api.list<V1Pod>(podsPath(cluster));
    const slices = await this.#api.list<V1EndpointSlice>(slicesPath(cluster));
    this.#reader.reset();
    let members = await this.#members(cluster, pods, slices);
    for (let attempt = 1; attempt < ATTEMPTS; attempt++) {
      if (this.#reader.isSlow || !members.some(isLagUnknown)) break;
      await this.#clock.sleep(AGAIN_MS);
      members = await this.#members(cluster, pods, slices);
    }
    members = await this.#nodes.examine(members);
    const service = await this.#service(cluster);
    const nowMs = this.#clock.wallMs();
    const { replicas } = cluster.spec;
    const status = statusOf({
      cluster,
      members,
      service,
      slices,
      action: nothing,
      replicas,
      nowMs,
    });
    return { cluster, members, status, silent: new Set(this.#reader.failures.keys()), nowMs };
  }

  async #service({ metadata }: MetaMasterCluster): Promise<V1Service | undefined> {
    const path = `/api/v1/namespaces/${metadata.namespace ?? ""}/services/${metadata.name}-primary`;
    return await this.#api.get<V1Service>(path).catch((error: unknown) => {
      if (isMissing(error)) return undefined;
      throw error;
    });
  }

  async #members(
    cluster: MetaMasterCluster,
    pods: readonly V1Pod[],
    slices: readonly V1EndpointSlice[],
  ): Promise<Member[]> {
    const members = await observeMembers(cluster, {
      pods,
      slices,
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

function isMissing(error: unknown): boolean {
  return error instanceof ApiError && error.status === 404;
}

function isLagUnknown({ role, lagSeconds }: Member): boolean {
  return role === "Standby" && lagSeconds === undefined;
}
