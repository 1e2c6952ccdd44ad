import type * as k8s from "@kubernetes/client-node";
import { nameOf } from "../../../operator/src/base/object.ts";
import { portOf } from "../../../operator/src/objects/held-master.ts";
import { targetOf } from "../../../operator/src/objects/reply-proxy.ts";
import { isTcp } from "../../../operator/src/objects/user-pod.ts";
import { Failure } from "../failure.ts";

/** A StatefulSet as it runs: its first pod, that pod's first claim, and the Services for the pod. */
export interface Workload {
  readonly set: k8s.V1StatefulSet;
  readonly pod: k8s.V1Pod | undefined;
  readonly claim: k8s.V1PersistentVolumeClaim | undefined;
  /** The names of the claims that the standbys would get. */
  readonly leftovers: readonly string[];
  readonly services: readonly k8s.V1Service[];
}

/** Why the workload would lose its data or its clients, and what to do. Undefined: it wouldn't. */
function obstacleOf({ set, pod, claim, leftovers, services }: Workload): string | undefined {
  const { replicas, volumeClaimTemplates: volumes = [] } = set.spec ?? {};
  const [owner] = set.metadata?.ownerReferences ?? [];
  if (owner !== undefined) {
    return `The ${owner.kind} ${owner.name} owns it, and would create it again.`;
  }
  if (set.metadata?.namespace?.startsWith("kube-")) return "The operator may not write to kube-*.";
  if (replicas !== 1) {
    return `It has ${replicas} replicas, but only one volume can be adopted. Bring all data to ${nameOf(set)}-0, and scale it to 1.`;
  }
  if (volumes.length !== 1) {
    return `It has ${volumes.length} volumeClaimTemplates. Put all data on the volume of a single one.`;
  }
  if (set.spec?.persistentVolumeClaimRetentionPolicy?.whenDeleted === "Delete") {
    return "Its volume would be deleted with it. Set persistentVolumeClaimRetentionPolicy.whenDeleted to Retain.";
  }
  const revision = pod?.metadata?.labels?.["controller-revision-hash"];
  if (!claim || pod?.status?.phase !== "Running" || revision !== set.status?.updateRevision) {
    return `The pod ${nameOf(set)}-0 doesn't run with its current template. Complete the rollout.`;
  }
  if (claim.metadata?.ownerReferences?.length || claim.metadata?.deletionTimestamp) {
    return `The claim ${nameOf(claim)} has an owner or is being deleted, so its volume may go with the pod.`;
  }
  if (leftovers.length > 0) {
    return `The volumes of earlier pods still exist, and their old data could become primary. Save what you need, and delete the claims ${leftovers.join(", ")}.`;
  }
  const labels = set.spec?.template.metadata?.labels ?? {};
  for (const service of services) {
    for (const key of Object.keys(service.spec?.selector ?? {})) {
      if (!(key in labels)) {
        return `The Service ${nameOf(service)} selects by ${key}, which would not follow a failover. Select by labels of the template.`;
      }
    }
  }
  return undefined;
}

/** The fields of a spec that follow from the workload. Throws a `Failure` with the obstacle. */
export function adoptedSpec(workload: Workload, container: string | undefined): object {
  const { set, pod, claim, services } = workload;
  const refused = (why: string) => new Failure(`Can't adopt ${nameOf(set)}. ${why}`);
  const obstacle = obstacleOf(workload);
  if (obstacle !== undefined) throw refused(obstacle);
  const { metadata, spec = { containers: [] } } = structuredClone(set.spec?.template ?? {});
  const volume = nameOf(set.spec?.volumeClaimTemplates?.[0] ?? {});
  const mountsOf = (of?: k8s.V1Container) => of?.volumeMounts?.filter((it) => it.name === volume);
  const users = spec.containers.filter((each) => mountsOf(each)?.length);
  const [master, other] = users.filter(({ name }) => name === (container ?? name));
  if (master === undefined || other !== undefined) {
    throw refused(`Name the master with --container. It must mount the volume ${volume}.`);
  }
  const [mount, second] = mountsOf(master) ?? [];
  if (second ?? mount?.subPath ?? mount?.subPathExpr) {
    throw refused(`The master must mount the whole volume ${volume}, once and without subPath.`);
  }
  // A container need not list its ports, but a Service of the operator has only those.
  const listed = spec.containers.flatMap(({ ports = [] }) => ports.map((it) => it.containerPort));
  const targets = services.flatMap((each) => each.spec?.ports?.filter(isTcp).map(targetOf) ?? []);
  for (const containerPort of new Set(targets)) {
    if (typeof containerPort === "number" && !listed.includes(containerPort)) {
      (master.ports ??= []).push({ containerPort });
    }
  }
  const health = healthOf(master);
  if (health === undefined) throw refused(`List the ports of the container ${master.name}.`);
  const { serviceAccount: _old, serviceAccountName: account = "default", ...withGrace } = spec;
  const { terminationGracePeriodSeconds: grace, ...rest } = withGrace;
  // Admission may have added them: OpenShift the user, and a ServiceAccount its Secrets and token.
  const { securityContext, imagePullSecrets, containers, volumes } = pod?.spec ?? {};
  const running = containers?.find(({ name }) => name === master.name);
  if (running?.securityContext) master.securityContext = running.securityContext;
  if (account !== "default" && volumes?.some(({ name }) => name.startsWith("kube-api-access-"))) {
    rest.automountServiceAccountToken = true;
  }
  const { storageClassName, accessModes, resources } = claim?.spec ?? {};
  return {
    masterContainer: master.name,
    dataDirectory: mount?.mountPath.replace(/\/+$/, ""),
    health,
    stop: { grace: `${grace}s` },
    serviceAccount: account === "default" ? undefined : { name: account },
    volumeClaimTemplate: {
      metadata: { name: volume },
      spec: { storageClassName, accessModes, resources: { requests: resources?.requests } },
    },
    template: {
      metadata: { labels: metadata?.labels, annotations: metadata?.annotations },
      spec: { ...rest, securityContext, imagePullSecrets },
    },
  };
}

/** A failed check restarts the master, so only the liveness probe gives its path and its patience. */
function healthOf(master: k8s.V1Container): object | undefined {
  const { livenessProbe: live, readinessProbe: ready, ports } = master;
  const target = live?.httpGet ?? live?.tcpSocket ?? ready?.httpGet ?? ready?.tcpSocket;
  const port = target?.port ?? ports?.find(isTcp)?.containerPort;
  if (port === undefined) return undefined;
  const tcp = `127.0.0.1:${portOf(port, master)}`;
  const { httpGet: get, periodSeconds = 2, timeoutSeconds = 2, failureThreshold } = live ?? {};
  const http =
    get?.scheme === "HTTP" && !get.httpHeaders && new URL(get.path ?? "", `http://${tcp}`);
  const times = { interval: `${periodSeconds}s`, timeout: `${timeoutSeconds}s`, failureThreshold };
  return { ...(http ? { http: http.href } : { tcp }), ...times };
}
