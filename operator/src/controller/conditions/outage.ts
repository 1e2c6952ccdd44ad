import type { V1EndpointSlice, V1Service } from "@kubernetes/client-node";
import { SERVING_LABEL } from "../../../../api/src/labels.ts";
import { firstError, problemOf } from "../../../../api/src/problems.ts";
import { addressesOf, primarySlices, readyAddresses } from "../../members/endpoints.ts";
import {
  onlyCheckpointsFail,
  uploadProblem,
  primaryOf,
  unreachablePrimary,
  type Member,
} from "../../members/member.ts";
import { sidecarFailure, whyNotReady } from "../../members/pod-failure.ts";
import { servedPorts } from "../../objects/served-ports.ts";
import type { ClusterState } from "../cluster-state.ts";
import { acknowledgedWritesDurable } from "./acknowledged-writes-durable.ts";
import { bucketReachable } from "./bucket-reachable.ts";
import type { ConditionValue } from "./condition.ts";
import { describeMember, describeUnreachablePrimary, explain, sentences } from "./member-text.ts";
import { explainNoPrimary, isLedElsewhere, waitingForTails } from "./no-primary.ts";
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
 * 1. A member reports now that it is primary, and that its master runs.
 * 2. The Service exists and leads to that member, with all ports, and to no other address. The master
 *    listens there, and leaves no connection waiting.
 * 3. The member's writes reach the bucket.
 *
 * The status is False if a step is known to fail, and otherwise Unknown.
 */
export function outageOf(state: ClusterState): Outage | undefined {
  const waiting = waitingForTails(state);
  if (waiting !== undefined) return waiting;
  const primary = primaryOf(state.members);
  const outage =
    primary === undefined
      ? withoutPrimary(state)
      : (masterOutage(primary) ?? routeOutage(state, primary) ?? bucketOutage(state, primary));
  const needsTime = outage?.reason !== "WritesNotDurable" && !isPrimaryLost(state.members);
  return outage !== undefined && needsTime && isSwitchingOver(state)
    ? down("SwitchingOver", `The primary changes as planned. ${outage.message}`)
    : outage;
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

/** The last primary doesn't answer, and its node has failed. */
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
  const message = describeUnreachablePrimary(last);
  return last.serving && service !== undefined
    ? { status: "Unknown", reason: "NotObserved", message }
    : down("ServiceMisrouted", sentences([`${serviceText(state)} leads to no primary`, message]));
}

function masterOutage(primary: Member): Outage | undefined {
  const { name, report, podFailure } = primary;
  if (report?.masterRunning !== false) return undefined;
  const cause = podFailure ?? firstError(report.problems)?.message;
  const what = `${name} is primary, but its master isn't running`;
  return down("MasterNotReady", sentences([cause === undefined ? what : `${what}: ${cause}`]));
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
      const message = `${but} sends no clients to its master: ${probe}. See: kubectl describe pod ${name}`;
      return down("MasterNotReady", message);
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
  const hung = clientPorts(state, primary)
    .flat()
    .find((port) => primary.report?.serving?.hungPorts?.includes(port));
  if (hung !== undefined) {
    const message = `${primary.name} is primary, but its master doesn't accept the connections that wait on port ${hung}. If it hangs, run: kubectl delete pod ${primary.name}. With spec.health, MetaMaster replaces such a master by itself.`;
    return down("MasterNotReady", message);
  }
  const { closed, isAll } = closedPorts(state, primary);
  if (!isAll) return undefined;
  // Between two runs of the master, the sidecar waits for the kubelet to start its container.
  const failure = problemOf(primary.report?.problems, "Master");
  if (failure !== undefined)
    return down("MasterNotReady", `${primary.name} is primary. ${failure.message}`);
  const message = `${primary.name} is primary, but nothing listens on port ${closed.join(", ")} of its pod's address. Check the ports in spec.template and spec.primaryService, and that the master doesn't listen on 127.0.0.1 only.`;
  return down("MasterNotReady", message);
}

/** The TCP ports to which the Service sends clients, and those to which the sidecar's proxy does. */
function clientPorts({ cluster, slices }: ClusterState, { pod }: Member): (readonly number[])[] {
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
  const error = bucket.status === "False" ? bucket.message : uploadProblem(report)?.message;
  if (error === undefined) return undefined;
  const mayUseTails =
    report?.successor?.hasTails === true && (report.ship?.durableLagSeconds ?? 0) < TAILS_SECONDS;
  const isBlocked = !mayUseTails && acknowledgedWritesDurable(state).status === "True";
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
