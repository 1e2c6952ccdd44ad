import type { V1EndpointSlice, V1Service } from "@kubernetes/client-node";
import { SERVING_LABEL } from "../../../../api/src/labels.ts";
import { firstError, problemOf } from "../../../../api/src/problems.ts";
import { PEER_PORT } from "../../../../crds/src/index.ts";
import { addressesOf, primarySlices, readyAddresses } from "../../members/endpoints.ts";
import {
  isCutOff,
  onlyCheckpointsFail,
  uploadProblem,
  primaryOf,
  startsAsPrimary,
  unreachablePrimary,
  writesWait,
  type Member,
} from "../../members/member.ts";
import {
  hasRemoteSuccessor,
  isSeenOnlyLocally,
  unreachedMembers,
} from "../../members/operator-reach.ts";
import { sidecarFailure, whyNotReady } from "../../members/pod-failure.ts";
import { servedPorts } from "../../objects/served-ports.ts";
import type { ClusterState } from "../cluster-state.ts";
import { masterStartOf, startTexts } from "../master-start.ts";
import { bestTarget } from "../switchover.ts";
import { bucketReachable } from "./bucket-reachable.ts";
import type { ConditionValue } from "./condition.ts";
import {
  awaitedFileText,
  describeMember,
  describeUnreachablePrimary,
  explain,
  firstUploadText,
  sentences,
} from "./member-text.ts";
import { explainNoPrimary, foundingOutage, isLedElsewhere, waitingForTails } from "./no-primary.ts";
import { isSwitchingOver } from "./switching-over.ts";

type Outage = ConditionValue<"Ready">;

/** With `barrier.waitFor: Standby`, barriers succeed for so long without the bucket. */
const TAILS_SECONDS = 10;

/**
 * Why a write of a client that connects to the Service now would fail, or may fail. `Ready`, the
 * column STATUS, the alerts and the exit code of the kubectl plugin all follow from this rule.
 *
 * Undefined, which means that the write succeeds, needs evidence of each step on its way:
 *
 * 1. A member reports now that it is primary, that its master runs and passes its health check, and
 *    that its disk works.
 * 2. The Service exists and leads to that member, with all ports, and to no other address. The master
 *    listens there, and leaves no connection waiting.
 * 3. The member's writes reach the bucket.
 * 4. The pod network leads to its node.
 *
 * The status is False if a step is known to fail, and otherwise Unknown.
 */
export function outageOf(state: ClusterState): Outage | undefined {
  const waiting = foundingOutage(state) ?? waitingForTails(state);
  if (waiting !== undefined) return waiting;
  const primary = primaryOf(state.members);
  const outage =
    primary === undefined
      ? withoutPrimary(state)
      : (masterOutage(primary) ??
        routeOutage(state, primary) ??
        bucketOutage(state, primary) ??
        startOutage(primary) ??
        networkOutage(state, primary));
  if (outage === undefined) return undefined;
  const start = masterStartOf(state);
  const isAwaited = primary === undefined || startsAsPrimary(primary);
  const texts = isAwaited && start?.member !== undefined ? [sentences(startTexts(start))] : [];
  const message = [...texts, outage.message].join(" ");
  const needsTime = outage.reason !== "WritesNotDurable" && !isPrimaryLost(state.members);
  return needsTime && isSwitchingOver(state)
    ? down("SwitchingOver", `The primary changes as planned. ${message}`)
    : { ...outage, message };
}

function down(reason: Outage["reason"], message: string): Outage {
  return { status: "False", reason, message };
}

/** No member reports that it is primary, but one that doesn't answer may still get the clients. */
function silentPrimary(members: readonly Member[]): Member | undefined {
  if (primaryOf(members) !== undefined) return undefined;
  const silent = members.filter(({ report }) => report === undefined);
  const served = silent.filter(({ serving, pod }) => serving && sidecarFailure(pod) === undefined);
  return (
    served.find(({ nodeFailure }) => nodeFailure === undefined) ??
    served[0] ??
    unreachablePrimary(members)
  );
}

/** Whether the last primary doesn't answer, and its node has failed. */
export function isPrimaryLost(members: readonly Member[]): boolean {
  return silentPrimary(members)?.nodeFailure !== undefined;
}

function withoutPrimary(state: ClusterState): Outage {
  const { members, service } = state;
  const last = silentPrimary(members);
  if (last?.nodeFailure !== undefined) {
    const others = members.filter((member) => member !== last).map(describeMember);
    const cause = `${last.name} was primary, but doesn't answer: ${last.nodeFailure}`;
    return down("NoPrimary", sentences([cause, ...others]));
  }
  if (last === undefined || members.some(({ role }) => role === "Promoting"))
    return down(
      members.some(isLedElsewhere) ? "LedElsewhere" : "NoPrimary",
      explainNoPrimary(state),
    );
  const node = last.pod.spec?.nodeName ?? "";
  const cause = isCutOff(last, members)
    ? `${last.name} was primary, but answers neither the operator nor a standby. Check the pod network of its node ${node}, and the NetworkPolicies that select its pod`
    : describeUnreachablePrimary(last);
  const message = sentences([cause, ...switchoverAdvice(state, "If clients can't write")]);
  return last.serving && service !== undefined
    ? { status: "Unknown", reason: "NotObserved", message }
    : down("ServiceMisrouted", sentences([`${serviceText(state)} leads to no primary`, message]));
}

/** Empty: no standby can take over. */
function switchoverAdvice({ cluster, members }: ClusterState, when: string): string[] {
  const target = bestTarget(members, Infinity);
  if (target === undefined) return [];
  const { member } = cluster.status?.replacement ?? {};
  const brake = `The operator has chosen to replace ${member}, and replaces no other primary until Ready has been True for ten minutes`;
  return [
    ...(member === undefined ? [] : [brake]),
    `${when}, run: kubectl metamaster switchover ${cluster.metadata.name} --to ${target.name}`,
  ];
}

function masterOutage(primary: Member): Outage | undefined {
  const { name, report, podFailure } = primary;
  if (report?.isStopping === true)
    return down("MasterNotReady", `${name} is primary, and stops its master.`);
  if (report?.masterRunning !== false) {
    const failure = problemOf(report?.problems, "Master", "Disk");
    return failure && down("MasterNotReady", `${name} is primary. ${failure.message}`);
  }
  const cause = podFailure ?? firstError(report.problems)?.message;
  const what = `${name} is primary, but its master isn't running`;
  return down("MasterNotReady", sentences([cause === undefined ? what : `${what}: ${cause}`]));
}

/** A role-aware master can be ready for Kubernetes while it says that it loads. */
function startOutage(primary: Member): Outage | undefined {
  if (!startsAsPrimary(primary)) return undefined;
  return down("MasterNotReady", `${primary.name} is primary, but its master doesn't serve yet.`);
}

/** An answer to an operator or a successor on the same node doesn't use the pod network. */
function networkOutage(state: ClusterState, primary: Member): Outage | undefined {
  const { members, operatorNode } = state;
  if (isSeenOnlyLocally(primary, members, operatorNode)) {
    const cause = `${primary.name} is primary, but the operator shares its node ${operatorNode}, and no standby on another node can connect to its port ${PEER_PORT}. Check the pod network, and the NetworkPolicies that select its pod`;
    const message = sentences([cause, ...switchoverAdvice(state, "If clients can't write")]);
    return { status: "Unknown", reason: "NotObserved", message };
  }
  const names = unreachedMembers(members, operatorNode).map(({ name }) => name);
  if (names.length === 0 || hasRemoteSuccessor(primary, members)) return undefined;
  const message = `${primary.name} is primary, but the operator shares its node ${operatorNode} and doesn't reach ${names.join(" or ")}. Check the pod network of that node. If clients can't write, run: kubectl delete pod ${primary.name}`;
  return { status: "Unknown", reason: "NotObserved", message };
}

function routeOutage(state: ClusterState, primary: Member): Outage | undefined {
  const { cluster, members, service } = state;
  const { name, pod } = primary;
  const but = `${name} is primary, but the Service ${cluster.metadata.name}-primary`;
  if (service === undefined)
    return down("ServiceMisrouted", `${but} doesn't exist. The operator creates it.`);
  const slices = primarySlices(cluster, state.slices);
  const own = addressesOf(pod);
  const [stray] = readyAddresses(slices).filter((address) => !own.includes(address));
  const isLabeled = pod.metadata?.labels?.[SERVING_LABEL] !== undefined && !primary.serving;
  const controller = isLabeled ? "If that lasts, check that kube-controller-manager runs. " : "";
  const see = `${controller}See: kubectl describe service ${cluster.metadata.name}-primary`;
  if (stray !== undefined) {
    const other = members.find((member) => addressesOf(member.pod).includes(stray));
    const who = other === undefined ? `${stray}, which is no member` : other.name;
    const why = other?.nodeFailure === undefined ? [] : [describeMember(other)];
    const what = `${but} sends ${primary.serving ? "some" : "all"} clients to ${who}`;
    return down("ServiceMisrouted", sentences([what, ...why, see]));
  }
  if (!primary.serving) {
    const probe = primary.report?.serving?.problem ?? whyNotReady(pod);
    if (probe !== undefined && primary.nodeFailure === undefined) {
      const what = `${but} sends no clients to its master: ${probe}. See: kubectl describe pod ${name}`;
      const hasServed = primary.report?.serving?.startMs !== undefined;
      const advice = hasServed ? switchoverAdvice(state, "If it hangs") : [];
      return down("MasterNotReady", sentences([what, ...advice]));
    }
    const why = primary.deleting ? "its pod is being deleted" : errorOf(primary);
    const what = `${but} has no ready endpoint`;
    return down(
      "ServiceMisrouted",
      sentences([what, ...(why === undefined ? [] : [`${name}: ${why}`]), see]),
    );
  }
  const port = missingPort(service, slices);
  return port === undefined
    ? portOutage(state, primary)
    : down("ServiceMisrouted", `${but} has no endpoint for its port ${port}. ${see}`);
}

/** One open port is enough, because a container may list a port that its master never opens. */
function portOutage(state: ClusterState, primary: Member): Outage | undefined {
  const [hung] = hungPorts(state, primary);
  if (hung !== undefined) {
    const what = `${primary.name} is primary, but its master doesn't accept the connections that wait on port ${hung}`;
    const advice = switchoverAdvice(state, "If it hangs");
    const remedy =
      advice.length > 0 ? advice : [`If it hangs, run: kubectl delete pod ${primary.name}`];
    return down("MasterNotReady", sentences([what, ...remedy]));
  }
  const { closed, isAll } = closedPorts(state, primary);
  if (!isAll) return undefined;
  const message = `${primary.name} is primary, but nothing listens on port ${closed.join(", ")} of its pod's address. Check the ports in spec.template and spec.primaryService, and that the master doesn't listen on 127.0.0.1 only.`;
  return down("MasterNotReady", message);
}

type Route = Pick<ClusterState, "cluster" | "slices">;

/** The ports to which clients are sent, and on which their connections are not accepted. */
export function hungPorts(route: Route, primary: Member): number[] {
  const [targets = [], proxied = []] = clientPorts(route, primary);
  // A Service without an endpoint has no ports in its slices, as after a failed readiness probe.
  const listed = (servedPorts(primary.pod).master ?? []).map((each) => each.containerPort);
  return [...(targets.length > 0 ? targets : listed), ...proxied].filter((port) =>
    primary.report?.serving?.hungPorts?.includes(port),
  );
}

/** The TCP ports to which the Service sends clients, and those to which the sidecar's proxy does. */
function clientPorts({ cluster, slices }: Route, { pod }: Member): (readonly number[])[] {
  const targets = primarySlices(cluster, slices)
    .flatMap(({ ports }) => ports ?? [])
    .flatMap(({ port, protocol = "TCP" }) => (protocol === "TCP" ? (port ?? []) : []));
  return [targets, servedPorts(pod).proxied];
}

/** The ports to which clients are sent, and on which the primary reports no listener. */
export function closedPorts(
  state: ClusterState,
  primary: Member,
): { readonly closed: readonly number[]; readonly isAll: boolean } {
  const open = primary.report?.serving?.ports;
  // The sidecar's proxy listens also if the master behind it doesn't.
  const groups = clientPorts(state, primary).map((ports) => ({
    closed: [...new Set(ports)].filter((port) => open?.includes(port) === false),
    isAll: ports.length > 0 && ports.every((port) => open?.includes(port) === false),
  }));
  const closed = groups.flatMap((group) => group.closed);
  return { closed, isAll: groups.some(({ isAll }) => isAll) };
}

function errorOf(member: Member): string | undefined {
  return member.hasError || member.nodeFailure !== undefined ? explain(member) : undefined;
}

/** A slice lacks a port of its Service if the pod has no port with the name of `targetPort`. */
function missingPort({ spec }: V1Service, slices: readonly V1EndpointSlice[]): number | undefined {
  const names = slices
    .filter((slice) => readyAddresses([slice]).length > 0)
    .flatMap(({ ports }) => ports ?? [])
    .map(({ name }) => name ?? "");
  return spec?.ports?.find(({ name = "" }) => !names.includes(name))?.port;
}

/** Only a master whose writes are known to wait for the bucket is known to acknowledge none. */
function bucketOutage(state: ClusterState, primary: Member): Outage | undefined {
  if (onlyCheckpointsFail(primary)) return undefined;
  const { name, report } = primary;
  const bucket = bucketReachable(state);
  const error =
    bucket.status === "False"
      ? bucket.message
      : (uploadProblem(report)?.message ?? firstUploadText(primary) ?? awaitedFileText(primary));
  if (error === undefined) return undefined;
  // The tails take only WAL, so they don't help a write that waits for a file.
  const mayUseTails =
    awaitedFileText(primary) === undefined &&
    report?.successor?.hasTails === true &&
    (report.ship?.durableLagSeconds ?? 0) < TAILS_SECONDS;
  const isBlocked = !mayUseTails && writesWait(primary);
  const failing = mayUseTails
    ? `so barriers fail after at most ${TAILS_SECONDS} s`
    : "so barriers fail, and other writes can be lost";
  const effect = isBlocked ? "so none is acknowledged" : failing;
  return {
    status: isBlocked ? "False" : "Unknown",
    reason: "WritesNotDurable",
    message: `${name} is primary, but its writes don't reach the bucket, ${effect}. ${error}`,
  };
}

function serviceText({ cluster }: ClusterState): string {
  return `The Service ${cluster.metadata.name}-primary`;
}
