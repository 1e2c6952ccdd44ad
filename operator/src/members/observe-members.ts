import type {
  V1EndpointSlice,
  V1Node,
  V1PersistentVolumeClaim,
  V1Pod,
} from "@kubernetes/client-node";
import { ROLE_LABEL, SCHEME_ANNOTATION, TEMPLATE_ANNOTATION } from "../../../api/src/labels.ts";
import { dataVolume, HTTP_PORT, type MetaMasterCluster } from "../../../crds/src/index.ts";
import { nameOf } from "../base/object.ts";
import { nodeState, zoneOf } from "../kube/node-state.ts";
import { addressesOf, primarySlices, readyAddresses } from "./endpoints.ts";
import { primaryOf, reportedError, type Member } from "./member.ts";
import { masterFailure, podFailure, sidecarFailure } from "./pod-failure.ts";
import type { ReplicationLag } from "./replication-lag.ts";
import { TlsError, type ReadMemberReport } from "./status-client.ts";

/** The sources from which `observeMembers` learns about the members. */
export interface ObservationDeps {
  /** All pods with the cluster's label. */
  readonly pods: readonly V1Pod[];
  /** All EndpointSlices with the cluster's label. */
  readonly slices: readonly V1EndpointSlice[];
  /** The claims with the cluster's label, if they can be read. */
  readonly claims?: readonly V1PersistentVolumeClaim[];
  readonly nodeNamed: (name: string) => V1Node | undefined;
  readonly lag: ReplicationLag;
  readonly readReport: ReadMemberReport;
}

interface ObservedPod {
  readonly pod: V1Pod;
  readonly ordinal: number;
  readonly node: V1Node | undefined;
  readonly claim: V1PersistentVolumeClaim | undefined;
  readonly serving: boolean;
  /** The name of the master's container. */
  readonly masterContainer: string;
}

/**
 * Requests the status of all sidecars in parallel, and returns the cluster's members, sorted by
 * ordinal. It also records the primary's slot in `lag`, to compute how far each standby is behind.
 */
export async function observeMembers(
  cluster: MetaMasterCluster,
  { pods, slices, claims, nodeNamed, lag, readReport }: ObservationDeps,
): Promise<Member[]> {
  const { masterContainer } = cluster.spec;
  const served = readyAddresses(primarySlices(cluster, slices));
  const members = await Promise.all(
    pods.flatMap((pod) => {
      const ordinal = ordinalOf(cluster, pod);
      if (ordinal === undefined) return [];
      const node = nodeNamed(pod.spec?.nodeName ?? "");
      const claimName = `${dataVolume(cluster.spec)}-${nameOf(pod)}`;
      const claim = claims?.find((each) => nameOf(each) === claimName);
      const serving = addressesOf(pod).some((address) => served.includes(address));
      return [
        requestReport(pod, readReport).then((answer) =>
          memberOf({ pod, ordinal, node, claim, serving, masterContainer }, answer),
        ),
      ];
    }),
  );

  const primary = primaryOf(members);
  if (primary?.report?.position !== undefined) lag.observePrimary(primary.slot);

  return members
    .toSorted((a, b) => a.ordinal - b.ordinal)
    .map((member) => ({
      ...member,
      maybePrimary: primary === undefined && mayStillBe("primary", member),
      ...(member.role === "Standby"
        ? {
            lagSeconds: lag.secondsBehind(member.slot),
            lagSecondsMin: lag.secondsBehindMin(member.slot),
          }
        : {}),
    }));
}

/**
 * Requests the status of a pod's sidecar, and returns the report or the TLS error. Both are
 * undefined if the pod has no address, has failed or doesn't answer.
 */
async function requestReport(
  pod: V1Pod,
  readReport: ReadMemberReport,
): Promise<Pick<Member, "report" | "tlsError">> {
  const none = { report: undefined, tlsError: undefined };
  const address = pod.status?.podIP;
  if (address === undefined || pod.status?.phase === "Failed") return none;

  const host = address.includes(":") ? `[${address}]` : address;
  const scheme = servesHttps(pod) ? "https" : "http";
  try {
    const report = await readReport(`${scheme}://${host}:${HTTP_PORT}`, pod);
    return { ...none, report };
  } catch (error) {
    if (error instanceof TlsError) return { ...none, tlsError: error.message };
    throw error;
  }
}

/**
 * Whether the pod's sidecar serves HTTPS. This reads the pod's annotation and not the spec, because
 * old and new pods differ during a rollout.
 */
export function servesHttps({ metadata }: V1Pod): boolean {
  return metadata?.annotations?.[SCHEME_ANNOTATION] === "https";
}

/**
 * Builds a member from its pod, its node and its sidecar's answer. The caller fills in
 * `maybePrimary` and the lag, which depend on the other members.
 */
function memberOf(
  { pod, ordinal, node, claim, serving, masterContainer }: ObservedPod,
  { report, tlsError }: Pick<Member, "report" | "tlsError">,
): Member {
  const { drained, notReady } = nodeState(node ?? {}, pod.spec?.tolerations);
  const member: Member = {
    name: nameOf(pod),
    ordinal,
    pod,
    report,
    tlsError,
    role: report?.role ?? "Unknown",
    slot: report?.position?.slot ?? -1,
    hasError: reportedError(report) !== undefined,
    podFailure: masterFailure(pod, masterContainer, report) ?? podFailure(pod, claim),
    maybePrimary: false,
    maybeStandby: false,
    lagSeconds: undefined,
    lagSecondsMin: undefined,
    revision: pod.metadata?.annotations?.[TEMPLATE_ANNOTATION] ?? "",
    deleting: pod.metadata?.deletionTimestamp !== undefined,
    serving,
    zone: zoneOf(pod, node),
    nodeDrained: drained,
    nodeNotReady: notReady,
  };
  return { ...member, maybeStandby: mayStillBe("standby", member) };
}

/**
 * Whether a member that doesn't answer may still have this role: its pod has the role label, and
 * its sidecar is running as far as Kubernetes knows. Failures of other containers don't matter. A
 * Pending pod counts too, because that is the phase of a standby with `gate: HoldStart`.
 */
function mayStillBe(role: "primary" | "standby", { pod, report }: Member): boolean {
  return (
    report === undefined &&
    pod.metadata?.labels?.[ROLE_LABEL] === role &&
    !["Succeeded", "Failed"].includes(pod.status?.phase ?? "") &&
    sidecarFailure(pod) === undefined
  );
}

/** Returns the ordinal of a pod named `<cluster>-<ordinal>`, or undefined for any other pod. */
function ordinalOf(cluster: MetaMasterCluster, pod: V1Pod): number | undefined {
  const name = nameOf(pod);
  const prefix = `${cluster.metadata.name}-`;
  const ordinal = name.slice(prefix.length);
  return name.startsWith(prefix) && /^[0-9]{1,4}$/.test(ordinal) ? Number(ordinal) : undefined;
}
