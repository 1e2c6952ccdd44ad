import type {
  V1Container,
  V1EnvVar,
  V1PodSpec,
  V1PodTemplateSpec,
  V1Probe,
  V1StatefulSet,
  V1StatefulSetSpec,
  V1VolumeMount,
} from "@kubernetes/client-node";
import {
  CONFIG_ANNOTATION,
  MASTER_ANNOTATION,
  RESTARTED_ANNOTATION,
} from "../../../api/src/labels.ts";
import { PRE_STOP_SWITCHOVER_SECONDS } from "../../../api/src/start-inputs.ts";
import {
  dataVolume,
  HTTP_PORT,
  LOCAL_HTTP_PORT,
  PEER_PORT,
  SIDECAR_CONTAINER,
  type MetaMasterCluster,
  type Spec,
} from "../../../crds/src/index.ts";
import { secondsOf } from "../base/duration.ts";
import type { Manifest } from "../base/object.ts";
import { affinityOf } from "./affinity.ts";
import { claimTemplate } from "./claim-template.ts";
import { wrappedCommandAndProbes } from "./held-master.ts";
import { withLiveMetadata } from "./live-metadata.ts";
import {
  identityLabels,
  labelsOf,
  ownedMetadata,
  selectorLabels,
  serviceAccountName,
} from "./metadata.ts";
import {
  sidecarMounts,
  sidecarVolumes,
  fieldRef,
  memberEnv,
  metamasterContainer,
} from "./metamaster-container.ts";
import { NEVER, withPromptProbes, withPromptStartup } from "./prompt-probes.ts";
import { proxiedPorts, proxyLabels, stopHook } from "./reply-proxy.ts";
import { supervisorSecurity } from "./security-context.ts";
import { sidecarConfig } from "./sidecar-config.ts";
import { schemeAnnotation, sidecarGet, tlsMounts, tlsVolumes } from "./sidecar-tls.ts";
import { imageKeepers, withKeptImage, type ImageKeepers } from "./volumes/image-keepers.ts";
import { inputCopies } from "./volumes/start-inputs.ts";
import { memberStores } from "./stores/store-access.ts";
import { syncMounts, syncVolumes, withSyncLibrary } from "./sync-library.ts";
import { tokenMount, tokenVolume } from "./volumes/token-volume.ts";
import { userPodSpec } from "./user-pod.ts";
import { watchdogContainer, watchdogMount, watchdogVolume } from "./watchdog-container.ts";

/** Extra time for the kubelet in the pod's grace period, on top of the times in `spec.stop`. */
const GRACE_MARGIN_S = 10;
/** The timeout of the sidecar's startup probe. The sidecar keeps it waiting for at most 25 s. */
const GATE_TIMEOUT_S = 30;

const PEER_ENV: readonly V1EnvVar[] = [
  { name: "METAMASTER_POD_IP", valueFrom: fieldRef("status.podIP") },
  // IPv6 needs the brackets, and the sidecar accepts them around IPv4 too.
  { name: "METAMASTER_PEER_ADDRESS", value: `[$(METAMASTER_POD_IP)]:${PEER_PORT}` },
  { name: "METAMASTER_PEER_NODE", valueFrom: fieldRef("spec.nodeName") },
];

/** What the pod template depends on besides the spec. */
export interface TemplateConfig {
  /** The sidecar's image, unless the spec sets one. */
  readonly image: string;
  /** The value of the restart annotation. A new value replaces the pods. */
  readonly restartedAt: string | undefined;
}

/** What the StatefulSet depends on besides the spec. */
export interface StatefulSetConfig {
  readonly template: V1PodTemplateSpec;
  readonly annotations: Readonly<Record<string, string>>;
  /** The number of pods, which may differ from the spec while a scaling step waits. */
  readonly replicas: number;
  /**
   * The current StatefulSet. Its claim templates and Service name are immutable, so they are kept.
   */
  readonly existing?: V1StatefulSet | undefined;
}

/**
 * Builds the StatefulSet that runs the members. Its update strategy is OnDelete, because the
 * operator replaces the pods itself.
 */
export function statefulSet(
  cluster: MetaMasterCluster,
  config: StatefulSetConfig,
): Manifest<V1StatefulSet> & { readonly spec: V1StatefulSetSpec } {
  const { metadata, spec } = cluster;
  // An adopted StatefulSet often has a client Service with its own name, so avoid that name.
  const defaultName = spec.bootstrap.type === "Adopt" ? `${metadata.name}-members` : metadata.name;
  const serviceName = config.existing?.spec?.serviceName ?? defaultName;

  // Keep the claim templates as they were applied, without the fields that the API server added.
  const claims = config.existing?.spec?.volumeClaimTemplates?.map(
    ({ status: _status, ...claim }) => {
      const { creationTimestamp: _creationTimestamp, ...rest } = claim.metadata ?? {};
      return { ...claim, metadata: rest };
    },
  );

  // With the UID, a StatefulSet that was just deleted for new volumes can't come back with these
  // claim templates. It would be deleted again at once, and Kubernetes may then delete its pods.
  const uid = config.existing?.metadata?.uid;

  return {
    apiVersion: "apps/v1",
    kind: "StatefulSet",
    metadata: { ...ownedMetadata(cluster), ...(uid && { uid }), annotations: config.annotations },
    spec: {
      replicas: config.replicas,
      serviceName,
      podManagementPolicy: "Parallel",
      updateStrategy: { type: "OnDelete" },
      // A member that comes back reuses the data on its volume.
      persistentVolumeClaimRetentionPolicy: { whenDeleted: "Retain", whenScaled: "Retain" },
      selector: { matchLabels: selectorLabels(cluster) },
      template: withLiveMetadata(cluster, config.template, serviceName),
      volumeClaimTemplates: claims ?? [claimTemplate(cluster)],
    },
  };
}

/**
 * Builds the members' pod template: the user's template, plus the sidecar, the watchdog, and the
 * operator's labels and annotations.
 */
export function podTemplate(cluster: MetaMasterCluster, config: TemplateConfig): V1PodTemplateSpec {
  const { spec } = cluster;
  const { restartedAt } = config;
  return {
    metadata: {
      labels: {
        ...identityLabels(spec),
        ...labelsOf(cluster),
        // The user's Services and NetworkPolicies may select by app.kubernetes.io/name.
        ...spec.template.metadata?.labels,
        ...proxyLabels(spec),
      },
      annotations: {
        ...spec.template.metadata?.annotations,
        [CONFIG_ANNOTATION]: sidecarConfig(cluster),
        ...schemeAnnotation(spec),
        [MASTER_ANNOTATION]: spec.masterContainer,
        ...(restartedAt === undefined ? {} : { [RESTARTED_ANNOTATION]: restartedAt }),
      },
    },
    spec: podSpec(cluster, config),
  };
}

/**
 * Builds a member's pod spec from the user's. It adds the watchdog, the sidecar, their volumes and
 * the pod settings that they need, and adapts the master's container.
 */
function podSpec(cluster: MetaMasterCluster, config: TemplateConfig): V1PodSpec {
  const { spec } = cluster;
  const user = userPodSpec(spec);
  const keepers = imageKeepers(spec, config.image, startupProbe(spec, "/v1/gate"));
  const switchesOverFirst = spec.durability === "OnReply" && inputCopies(spec).volumes.length > 0;
  const kept = (container: V1Container): V1Container => withKeptImage(container, keepers);
  return {
    ...user,
    affinity: affinityOf(cluster, user),
    serviceAccountName: serviceAccountName(cluster),
    automountServiceAccountToken: user.automountServiceAccountToken ?? false,
    shareProcessNamespace: true,
    terminationGracePeriodSeconds:
      Math.ceil(secondsOf(spec.stop.grace)) +
      Math.ceil(secondsOf(spec.stop.shipTimeout)) +
      (switchesOverFirst ? PRE_STOP_SWITCHOVER_SECONDS : 0) +
      GRACE_MARGIN_S,
    initContainers: [
      // The watchdog comes first so that it stops last: these containers stop in reverse order.
      watchdogContainer(spec, config.image, dataMount(cluster)),
      sidecar(cluster, config, keepers),
      ...keepers.containers,
      // With `gate: HoldStart`, the master waits for the startup probes of the user's sidecars.
      ...(user.initContainers ?? []).map(kept).map(withPromptStartup),
    ],
    containers: user.containers
      .map(kept)
      .map((container) =>
        container.name === spec.masterContainer
          ? masterContainer(cluster, withPromptProbes(container))
          : container,
      ),
    volumes: [
      ...(user.volumes ?? []),
      ...sidecarVolumes(memberStores(spec)),
      watchdogVolume,
      tokenVolume,
      ...tlsVolumes(spec),
      ...syncVolumes(spec),
      ...inputCopies(spec).volumes,
      ...keepers.volumes,
    ],
  };
}

/** Returns the mount of the data volume at `spec.dataDirectory`. */
function dataMount({ spec }: MetaMasterCluster): V1VolumeMount {
  return { name: dataVolume(spec), mountPath: spec.dataDirectory };
}

/**
 * Returns a copy of the user's master container with the data volume and `METAMASTER_URL`, and with
 * the library, probes and hook that `gate` and `durability` need.
 */
function masterContainer(cluster: MetaMasterCluster, container: V1Container): V1Container {
  const variables = withSyncLibrary(cluster.spec, container);
  const mounts = [...(container.volumeMounts ?? []), ...syncMounts(cluster.spec)];
  const isMounted = mounts.some(
    ({ name, mountPath, subPath }) =>
      name === dataVolume(cluster.spec) &&
      mountPath === cluster.spec.dataDirectory &&
      subPath === undefined,
  );
  const url = { name: "METAMASTER_URL", value: `http://127.0.0.1:${LOCAL_HTTP_PORT}` };

  return {
    // This lets the status show why a canary has failed.
    terminationMessagePolicy: "FallbackToLogsOnError",
    ...container,
    ...wrappedCommandAndProbes(cluster.spec, container),
    ...stopHook(cluster.spec, container),
    env: [...variables, ...(variables.some(({ name }) => name === url.name) ? [] : [url])],
    volumeMounts: isMounted ? mounts : [...mounts, dataMount(cluster)],
  };
}

/** Builds a probe that keeps Kubernetes from starting later containers until `path` succeeds. */
function startupProbe(spec: Spec, path: string): V1Probe {
  return {
    httpGet: sidecarGet(spec, path),
    periodSeconds: 1,
    timeoutSeconds: GATE_TIMEOUT_S,
    // With `gate: HoldStart`, the gate stays closed for as long as the member is a standby.
    failureThreshold: NEVER,
  };
}

/** Builds the sidecar's container for a member's pod, as an init container that keeps running. */
function sidecar(
  cluster: MetaMasterCluster,
  { image }: TemplateConfig,
  keepers: ImageKeepers,
): V1Container {
  const { spec } = cluster;
  return {
    ...metamasterContainer(spec, image),
    restartPolicy: "Always",
    env: [
      memberEnv,
      { name: "METAMASTER_ELECTION_POD_UID", valueFrom: fieldRef("metadata.uid") },
      ...PEER_ENV,
      ...((spec.sidecar.env ?? []) as V1EnvVar[]),
    ],
    ports: [
      { name: "metamaster", containerPort: HTTP_PORT, protocol: "TCP" },
      { name: "metamaster-peer", containerPort: PEER_PORT, protocol: "TCP" },
      ...proxiedPorts(spec).map(({ proxyPort }) => ({
        containerPort: proxyPort,
        protocol: "TCP",
      })),
    ],
    startupProbe: startupProbe(spec, keepers.containers.length > 0 ? "/livez" : "/v1/gate"),
    livenessProbe: {
      httpGet: sidecarGet(spec, "/livez"),
      periodSeconds: 10,
      timeoutSeconds: 5,
      failureThreshold: 3,
    },
    securityContext: supervisorSecurity(spec, SIDECAR_CONTAINER),
    volumeMounts: [
      dataMount(cluster),
      watchdogMount,
      tokenMount,
      ...tlsMounts(spec),
      ...syncMounts(spec),
      ...sidecarMounts(memberStores(spec)),
      ...inputCopies(spec).mounts,
      ...keepers.mounts,
    ],
  };
}
