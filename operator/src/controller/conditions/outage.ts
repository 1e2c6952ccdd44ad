import type { V1EndpointSlice, V1Service } from "@kubernetes/client-node";
import { tailsTakeWrites } from "../../../../api/src/backlog.ts";
import { SERVING_LABEL } from "../../../../api/src/labels.ts";
import { firstError, findProblemFrom, isCausedByBucket } from "../../../../api/src/problems.ts";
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
  explainMemberState,
  firstUploadText,
  sentences,
} from "./member-text.ts";
import { explainNoPrimary, foundingOutage, isLedElsewhere, waitingForTails } from "./no-primary.ts";
import { isSwitchingOver } from "./switching-over.ts";

/** A value of the condition `Ready` that is False or Unknown. */
type Outage = ConditionValue<"Ready">;

/**
 * Checks whether a client that connects to the primary Service now could write. Returns undefined
 * if it could, and otherwise the value of `Ready` that says why not. The column STATUS, the alerts
 * and the exit code of the kubectl plugin all follow from this result.
 *
 * A write counts as possible only if there is evidence for each step on its way:
 *
 * 1. A member reports now that it is primary, that its master runs and passes its health check, and
 *    that its disk works.
 * 2. The Service exists and routes all its ports to that member, and to no other address. The master
 *    listens there, and leaves no connection waiting.
 * 3. The member's writes reach the bucket, or the tails of both the member and its successor.
 * 4. The member's node can be reached over the pod network.
 *
 * The status is False if a step is known to fail, and Unknown if a step can't be confirmed.
 */
export function outageOf(state: ClusterState): Outage | undefined {
  const waiting = foundingOutage(state) ?? waitingForTails(state);
  if (waiting !== undefined) return waiting;

  const primary = primaryOf(state.members);
  const outage =
    primary === undefined
      ? noPrimaryOutage(state)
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
    ? down("SwitchingOver", `The primary is handing over as planned. ${message}`)
    : { ...outage, message };
}

/** Builds a `Ready` condition with the status False. */
function down(reason: Outage["reason"], message: string): Outage {
  return { status: "False", reason, message };
}

/**
 * Returns the member that doesn't answer but may still be primary, going by the Service's endpoints
 * or else by its role label. Returns undefined if there is none, or if a member reports that it is
 * primary.
 */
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

/**
 * Computes `Ready` while no member reports that it is primary. It is Unknown if the Service still
 * routes to an unreachable primary that may be working, and otherwise False.
 */
function noPrimaryOutage(state: ClusterState): Outage {
  const { members, service } = state;
  const last = silentPrimary(members);
  if (last?.nodeFailure !== undefined) {
    const others = members.filter((member) => member !== last).map(describeMember);
    const cause = `${last.name} was primary, but doesn't answer: ${last.nodeFailure}`;
    return down("NoPrimary", sentences([cause, ...others]));
  }

  if (last === undefined || members.some(({ role }) => role === "Promoting")) {
    return down(
      members.some(isLedElsewhere) ? "LedElsewhere" : "NoPrimary",
      explainNoPrimary(state),
    );
  }

  const node = last.pod.spec?.nodeName ?? "";
  const cause = isCutOff(last, members)
    ? `${last.name} was primary, but answers neither the operator nor a standby. Check the pod network of its node ${node}, and the NetworkPolicies that select its pod`
    : describeUnreachablePrimary(last);
  const message = sentences([cause, ...switchoverAdvice(state, "If clients can't write")]);
  return last.serving && service !== undefined
    ? { status: "Unknown", reason: "NotObserved", message }
    : down(
        "ServiceMisrouted",
        sentences([`${serviceText(state)} doesn't route to a primary`, message]),
      );
}

/**
 * Returns sentences that suggest the command for a switchover to the best standby, or [] if no
 * standby can take over. `when` introduces the command, such as "If clients can't write". If the
 * operator has just replaced a primary, the sentences also say that it won't replace another.
 */
function switchoverAdvice({ cluster, members }: ClusterState, when: string): string[] {
  const target = bestTarget(members, Infinity);
  if (target === undefined) return [];
  const { member } = cluster.status?.replacement ?? {};
  const brake = `The operator already decided to replace ${member}, and won't replace another primary until Ready has been True for ten minutes`;
  return [
    ...(member === undefined ? [] : [brake]),
    `${when}, run: kubectl metamaster switchover ${cluster.metadata.name} --to ${target.name}`,
  ];
}

/**
 * Returns an outage if the primary's master is stopping or isn't running, or if the primary reports
 * a problem with its master or its disk.
 */
function masterOutage(primary: Member): Outage | undefined {
  const { name, report, podFailure } = primary;
  if (report?.isStopping === true) {
    return down("MasterNotReady", `${name} is primary, but is stopping its master.`);
  }

  if (report?.masterRunning !== false) {
    const failure = findProblemFrom(report?.problems, "Master", "Disk");
    return failure && down("MasterNotReady", `${name} is primary. ${failure.message}`);
  }

  const cause = podFailure ?? firstError(report.problems)?.message;
  const what = `${name} is primary, but its master isn't running`;
  return down("MasterNotReady", sentences([cause === undefined ? what : `${what}: ${cause}`]));
}

/**
 * Returns an outage if the primary's master is still starting. The check of the Service can miss
 * that, because a role-aware master can be ready for Kubernetes while it is still loading.
 */
function startOutage(primary: Member): Outage | undefined {
  if (!startsAsPrimary(primary)) return undefined;
  return down("MasterNotReady", `${primary.name} is primary, but its master doesn't serve yet.`);
}

/**
 * Returns an Unknown outage if the pod network between the primary's node and the other nodes may
 * have failed. An answer to an operator or a successor on the same node proves nothing, because it
 * doesn't cross that network.
 */
function networkOutage(state: ClusterState, primary: Member): Outage | undefined {
  const { members, operatorNode } = state;
  if (isSeenOnlyLocally(primary, members, operatorNode)) {
    const cause = `${primary.name} is primary, but no standby on another node can connect to its port ${PEER_PORT}. The operator runs on the same node ${operatorNode}, so it can't tell whether clients reach the primary. Check the pod network, and the NetworkPolicies that select its pod`;
    const message = sentences([cause, ...switchoverAdvice(state, "If clients can't write")]);
    return { status: "Unknown", reason: "NotObserved", message };
  }

  const names = unreachedMembers(members, operatorNode).map(({ name }) => name);
  if (names.length === 0 || hasRemoteSuccessor(primary, members)) return undefined;
  const message = `${primary.name} is primary, but its node ${operatorNode} may be cut off. The operator runs on that node too, and can't reach ${names.join(" or ")}. Check the pod network of that node. If clients can't write, run: kubectl delete pod ${primary.name}`;
  return { status: "Unknown", reason: "NotObserved", message };
}

/**
 * Returns an outage if clients of the primary Service don't reach the primary's master: the Service
 * is missing, its endpoints or ports are wrong, or the master accepts no connections.
 */
function routeOutage(state: ClusterState, primary: Member): Outage | undefined {
  const { cluster, service } = state;
  const subject = routeSubject(state, primary);
  if (service === undefined) {
    return down("ServiceMisrouted", `${subject} doesn't exist. The operator will create it.`);
  }

  const slices = primarySlices(cluster, state.slices);
  // The old primary of a switchover stays in the Service until the new one is there.
  const passing = state.members.filter(({ report }) => report?.isPassingClients === true);
  const own = [primary, ...passing].flatMap(({ pod }) => addressesOf(pod));
  const wrongAddress = readyAddresses(slices).find((address) => !own.includes(address));
  if (wrongAddress !== undefined) return wrongEndpointOutage(state, primary, wrongAddress);
  if (!primary.serving) return noEndpointOutage(state, primary);

  const port = missingPort(service, slices);
  if (port === undefined) return portOutage(state, primary);
  const advice = serviceAdvice(state, primary);
  return down("ServiceMisrouted", `${subject} has no endpoint for its port ${port}. ${advice}`);
}

/** Builds the outage for a Service that sends clients to `address`, which isn't the primary's. */
function wrongEndpointOutage(state: ClusterState, primary: Member, address: string): Outage {
  const other = state.members.find((member) => addressesOf(member.pod).includes(address));
  const who = other === undefined ? `${address}, which is not a member` : other.name;
  const why = other?.nodeFailure === undefined ? [] : [describeMember(other)];
  const share = primary.serving ? "some" : "all";
  const what = `${routeSubject(state, primary)} sends ${share} clients to ${who}`;
  return down("ServiceMisrouted", sentences([what, ...why, serviceAdvice(state, primary)]));
}

/**
 * Builds the outage for a Service without a ready endpoint. The reason is `MasterNotReady` if the
 * primary's pod isn't ready on a working node, and otherwise `ServiceMisrouted`.
 */
function noEndpointOutage(state: ClusterState, primary: Member): Outage {
  const { name, pod } = primary;
  const subject = routeSubject(state, primary);
  const probe = primary.report?.serving?.problem ?? whyNotReady(pod);
  if (probe !== undefined && primary.nodeFailure === undefined) {
    const what = `${subject} sends no clients to its master: ${probe}. See: kubectl describe pod ${name}`;
    const hasServed = primary.report?.serving?.startMs !== undefined;
    const advice = hasServed ? switchoverAdvice(state, "If the master hangs") : [];
    return down("MasterNotReady", sentences([what, ...advice]));
  }

  const why = primary.deleting ? "its pod is being deleted" : errorOf(primary);
  const what = `${subject} has no ready endpoint`;
  const cause = why === undefined ? [] : [`${name}: ${why}`];
  return down("ServiceMisrouted", sentences([what, ...cause, serviceAdvice(state, primary)]));
}

/** Returns the start of a sentence, such as "meta-0 is primary, but the Service meta-primary". */
function routeSubject({ cluster }: ClusterState, { name }: Member): string {
  return `${name} is primary, but the Service ${cluster.metadata.name}-primary`;
}

/**
 * Returns advice on how to inspect the primary Service. It also points to kube-controller-manager
 * if the primary's pod has the serving label but is not an endpoint.
 */
function serviceAdvice({ cluster }: ClusterState, { pod, serving }: Member): string {
  const isLabeled = pod.metadata?.labels?.[SERVING_LABEL] !== undefined && !serving;
  const controller = isLabeled
    ? "If this persists, check that kube-controller-manager is running. "
    : "";
  return `${controller}See: kubectl describe service ${cluster.metadata.name}-primary`;
}

/**
 * Returns an outage if the master leaves connections waiting on a client port, or listens on none
 * of these ports. One open port is enough, because a container may list a port that its master
 * never opens.
 */
function portOutage(state: ClusterState, primary: Member): Outage | undefined {
  const [hung] = hungPorts(state, primary);
  if (hung !== undefined) {
    const what = `${primary.name} is primary, but its master doesn't accept pending connections on port ${hung}`;
    const advice = switchoverAdvice(state, "If the master hangs");
    const remedy =
      advice.length > 0 ? advice : [`If the master hangs, run: kubectl delete pod ${primary.name}`];
    return down("MasterNotReady", sentences([what, ...remedy]));
  }

  const { closed, isAll } = closedPorts(state, primary);
  if (!isAll) return undefined;
  const message = `${primary.name} is primary, but nothing listens on port ${closed.join(", ")} of its pod's address. Check the ports in spec.template and spec.primaryService, and that the master doesn't listen on 127.0.0.1 only.`;
  return down("MasterNotReady", message);
}

type Route = Pick<ClusterState, "cluster" | "slices">;

/**
 * Returns the client ports on which the primary reports connections that wait without being
 * accepted.
 */
export function hungPorts(route: Route, primary: Member): number[] {
  const [targets = [], proxied = []] = clientPorts(route, primary);
  // A Service without an endpoint has no ports in its slices, as after a failed readiness probe.
  const listed = (servedPorts(primary.pod).master ?? []).map((each) => each.containerPort);
  return [...(targets.length > 0 ? targets : listed), ...proxied].filter((port) =>
    primary.report?.serving?.hungPorts?.includes(port),
  );
}

/**
 * Returns two lists of TCP ports: those to which the Service sends clients, and those to which the
 * sidecar's proxy forwards them.
 */
function clientPorts({ cluster, slices }: Route, { pod }: Member): (readonly number[])[] {
  const targets = primarySlices(cluster, slices)
    .flatMap(({ ports }) => ports ?? [])
    .flatMap(({ port, protocol = "TCP" }) => (protocol === "TCP" ? (port ?? []) : []));
  return [targets, servedPorts(pod).proxied];
}

/**
 * Returns the client ports on which the primary reports no listener. `isAll` is true if these
 * include all target ports of the Service, or all of the master's ports behind the proxy.
 */
export function closedPorts(
  state: ClusterState,
  primary: Member,
): { readonly closed: readonly number[]; readonly isAll: boolean } {
  const open = primary.report?.serving?.ports;
  // Check the two lists separately, because the proxy listens even if the master doesn't.
  const groups = clientPorts(state, primary).map((ports) => ({
    closed: [...new Set(ports)].filter((port) => open?.includes(port) === false),
    isAll: ports.length > 0 && ports.every((port) => open?.includes(port) === false),
  }));
  const closed = groups.flatMap((group) => group.closed);
  return { closed, isAll: groups.some(({ isAll }) => isAll) };
}

/**
 * Explains the member's state if it reports an error or its node has failed, else returns
 * undefined.
 */
function errorOf(member: Member): string | undefined {
  return member.hasError || member.nodeFailure !== undefined
    ? explainMemberState(member)
    : undefined;
}

/**
 * Returns the first port of the Service that no slice with a ready endpoint has. That happens if
 * `targetPort` is a name that none of the pod's ports has.
 */
function missingPort({ spec }: V1Service, slices: readonly V1EndpointSlice[]): number | undefined {
  const names = slices
    .filter((slice) => readyAddresses([slice]).length > 0)
    .flatMap(({ ports }) => ports ?? [])
    .map(({ name }) => name ?? "");
  return spec?.ports?.find(({ name = "" }) => !names.includes(name))?.port;
}

/**
 * Returns an outage if the primary's writes reach neither the bucket nor the tails, or it refuses
 * them as unprotected. The status is False if writes are known to wait. Otherwise it is Unknown,
 * because the master may still acknowledge them.
 */
function bucketOutage(state: ClusterState, primary: Member): Outage | undefined {
  if (onlyCheckpointsFail(primary)) return undefined;

  const { name, report } = primary;
  const refusal = report?.problems?.find(({ code }) => code === "WritesUnprotected");
  if (refusal !== undefined) {
    const message = `${name} is primary, but acknowledges no write. ${refusal.message}`;
    return { status: "False", reason: "WritesNotDurable", message };
  }

  // The tails make up for the bucket, but not for another reason why the writes can't be shipped.
  const problem = findProblemFrom(report?.problems, "Shipping");
  const delay = firstUploadText(primary) ?? awaitedFileText(primary);
  const isShipping = delay === undefined && (problem === undefined || isCausedByBucket(problem));
  if (isShipping && tailsTakeWrites(report)) return undefined;

  const bucket = bucketReachable(state);
  const error =
    bucket.status === "False" ? bucket.message : (uploadProblem(report)?.message ?? delay);
  if (error === undefined) return undefined;

  const isBlocked = writesWait(primary);
  const effect = isBlocked
    ? "so no write is acknowledged"
    : "so barriers fail, and writes without a barrier can be lost";
  return {
    status: isBlocked ? "False" : "Unknown",
    reason: "WritesNotDurable",
    message: `${name} is primary, but its writes don't reach the bucket, ${effect}. ${error}`,
  };
}

/** Returns "The Service <name>-primary", to begin a sentence. */
function serviceText({ cluster }: ClusterState): string {
  return `The Service ${cluster.metadata.name}-primary`;
}
