/** Translates a StatefulSet into the spec of a MetaMasterCluster. */
import type * as k8s from "@kubernetes/client-node";
import { parseQuantity } from "../../../operator/src/base/quantity.ts";
import { portOf } from "../../../operator/src/objects/held-master.ts";
import { isTarget, targetOf } from "../../../operator/src/objects/reply-proxy.ts";
import { allContainers, isTcp } from "../../../operator/src/objects/user-pod.ts";
import { isHeadless } from "../../../operator/src/objects/aliases.ts";
import type { Candidate } from "./obstacles.ts";
import { withPodIdentity } from "./pod-identity.ts";
import { aliasesOf, masterServices } from "./services.ts";
import { referToCopies } from "./settings-copies.ts";
import { masterMounts, movedMount, sourceTemplates } from "./volume-layout.ts";
import { claimOf, refusal } from "./workload.ts";

const GIB = 1024 ** 3;

/**
 * Returns the fields of a spec that follow from the workload. Throws a `Failure` if the master has
 * no TCP port.
 */
export function adoptedSpec(candidate: Candidate): object {
  const { workload, master, layout } = candidate;
  const { serviceAccountName = "default", terminationGracePeriodSeconds = 30 } = workload.template;
  const port = healthPort(candidate);

  return {
    masterContainer: master.name,
    dataDirectory: layout.dataDirectory,
    gate: whyHoldStart(candidate) === undefined ? undefined : "HoldStart",
    health: healthCheck(master, port),
    stop: { grace: `${terminationGracePeriodSeconds}s` },
    serviceAccount: serviceAccountName === "default" ? undefined : { name: serviceAccountName },
    primaryService: primaryService(candidate),
    volumeClaimTemplate: { metadata: { name: layout.volume }, spec: claimSpec(candidate) },
    template: podTemplate(candidate),
  };
}

/** Builds `spec.primaryService`, which needs an address in each IP family of the aliases. */
function primaryService({ workload, master }: Candidate): object | undefined {
  const headless = masterServices(workload, master).filter(isHeadless);
  if (headless.length === 0) return undefined;
  const families = new Set(headless.flatMap(({ spec }) => spec?.ipFamilies ?? []));
  const spec = families.has("IPv6") ? { ipFamilyPolicy: "PreferDualStack" } : undefined;
  return { aliases: aliasesOf(workload, headless), spec };
}

/**
 * Returns why the standbys must not start the user's containers at all, or undefined if they can
 * start the master's container and hold its process, which makes a failover faster.
 */
export function whyHoldStart({ workload, master, layout }: Candidate): string | undefined {
  const { startupProbe, livenessProbe, readinessProbe, lifecycle } = master;
  if (allContainers(workload.template).length > 1) {
    return "the pod has other containers, which may need the master or change its data";
  }
  if (master.command === undefined) {
    return "the container has no command, and a statically linked entry point can't be held";
  }
  if ([startupProbe, livenessProbe, readinessProbe].some((probe) => probe?.grpc !== undefined)) {
    return "the master has a gRPC probe";
  }
  if (lifecycle?.postStart !== undefined) return "the master has a postStart hook";

  const hasParts = masterMounts(layout, master).some(
    ({ name, subPath, subPathExpr }) => name === layout.volume && (subPath ?? subPathExpr),
  );
  return hasParts
    ? "the master mounts parts of its volume, which a restore may replace"
    : undefined;
}

/** Returns the port of the master's health check: that of a probe, or else its first TCP port. */
export function healthPort(candidate: Candidate): number {
  const { workload, master } = candidate;
  const probes = [master.livenessProbe, master.readinessProbe];
  const [probed] = probes.flatMap((probe) => probe?.httpGet ?? probe?.tcpSocket ?? []);
  const port = probed?.port ?? masterPorts(candidate).find(isTcp)?.containerPort;
  if (port !== undefined) return portOf(port, master);
  throw refusal(
    workload,
    `Neither the container ${master.name} nor a Service says on which TCP port the master listens.`,
    "List the ports of that container.",
  );
}

/**
 * Returns the master's ports, with those that only a Service mentions. A container need not list
 * its ports, but `<name>-primary` and the sidecar's proxy know no others.
 */
export function masterPorts({ workload, master }: Candidate): k8s.V1ContainerPort[] {
  const listed = allContainers(workload.template).flatMap(({ ports = [] }) => ports);
  const added: k8s.V1ContainerPort[] = [];
  for (const port of masterServices(workload, master).flatMap(({ spec }) => spec?.ports ?? [])) {
    const target = targetOf(port);
    const isKnown = [...listed, ...added].some(
      (each) => isTarget(each, target) && isTcp(each) === isTcp(port),
    );
    if (typeof target === "number" && !isKnown) {
      added.push({ containerPort: target, protocol: port.protocol ?? "TCP" });
    }
  }
  return [...(master.ports ?? []), ...added];
}

/**
 * Builds `spec.health`. A failed check restarts the master, so only the liveness probe may supply
 * its path and its patience.
 */
function healthCheck({ livenessProbe = {} }: k8s.V1Container, port: number): object {
  const { httpGet, periodSeconds = 2, timeoutSeconds = 2, failureThreshold } = livenessProbe;
  const address = `127.0.0.1:${port}`;
  const isPlainHttp = httpGet?.scheme === "HTTP" && httpGet.httpHeaders === undefined;
  const target = isPlainHttp
    ? { http: new URL(httpGet.path ?? "", `http://${address}`).href }
    : { tcp: address };
  return {
    ...target,
    interval: `${periodSeconds}s`,
    timeout: `${timeoutSeconds}s`,
    failureThreshold,
  };
}

/** Builds the spec of a claim with the class of the largest old volume, and the size of all. */
function claimSpec({ workload, layout }: Candidate): object {
  const specs = sourceTemplates(layout).map((template) => claimOf(workload, template)?.spec ?? {});
  const [largest = {}, second] = specs.toSorted((a, b) => bytesOf(b) - bytesOf(a));
  const totalBytes = specs.reduce((sum, spec) => sum + bytesOf(spec), 0);
  const storage = second === undefined ? sizeOf(largest) : `${Math.ceil(totalBytes / GIB)}Gi`;

  const isForOnePod = largest.accessModes?.includes("ReadWriteOncePod") === true;
  return {
    storageClassName: largest.storageClassName,
    accessModes: [isForOnePod ? "ReadWriteOncePod" : "ReadWriteOnce"],
    resources: { requests: { storage } },
  };
}

function sizeOf({ resources }: k8s.V1PersistentVolumeClaimSpec): string {
  return resources?.requests?.["storage"] ?? "0";
}

function bytesOf(spec: k8s.V1PersistentVolumeClaimSpec): number {
  return parseQuantity(sizeOf(spec));
}

/** Builds `spec.template`: the old template with the adopted pod's name and the members' volume. */
function podTemplate(candidate: Candidate): k8s.V1PodTemplateSpec {
  const { workload, master, layout } = candidate;
  const { metadata, spec } = withPodIdentity(workload.set.spec?.template ?? {}, workload);
  // The resource has fields of its own for these, or the operator sets them.
  const {
    serviceAccount: _serviceAccount,
    serviceAccountName: _serviceAccountName,
    terminationGracePeriodSeconds: _grace,
    shareProcessNamespace: _shareProcessNamespace,
    ...pod
  } = spec ?? { containers: [] };

  const running = workload.pod?.spec;
  for (const container of allContainers(pod)) {
    if (container.name !== master.name) {
      container.volumeMounts &&= container.volumeMounts.map((mount) => movedMount(layout, mount));
      continue;
    }
    container.volumeMounts = masterMounts(layout, master);
    container.ports = masterPorts(candidate);
    const admitted = running?.containers.find(({ name }) => name === master.name)?.securityContext;
    if (admitted !== undefined) container.securityContext = admitted;
  }
  referToCopies(pod, workload);
  // A claim template overrides a volume of the same name.
  const isClaim = ({ name }: k8s.V1Volume): boolean => claimOf(workload, name) !== undefined;
  pod.volumes &&= pod.volumes.filter((volume) => !isClaim(volume));

  const { labels = {}, annotations } = metadata ?? {};
  return {
    metadata: { labels, ...(annotations && { annotations }) },
    spec: { ...pod, ...admittedSettings(running) },
  };
}

/**
 * Returns what admission has added to the running pod, and the members need too: the user on
 * OpenShift, and the pull Secrets and the token of a ServiceAccount.
 */
function admittedSettings(running: k8s.V1PodSpec | undefined): Partial<k8s.V1PodSpec> {
  const { securityContext, imagePullSecrets, serviceAccountName, volumes = [] } = running ?? {};
  const hasToken = volumes.some(({ name }) => name.startsWith("kube-api-access-"));
  return {
    ...(securityContext && { securityContext }),
    ...(imagePullSecrets && { imagePullSecrets }),
    ...(hasToken && serviceAccountName !== "default" && { automountServiceAccountToken: true }),
  };
}
