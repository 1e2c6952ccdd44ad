import type {
  V1Container,
  V1EnvVar,
  V1PodSpec,
  V1Probe,
  V1SecurityContext,
  V1Volume,
} from "@kubernetes/client-node";
import { dataVolume, SIDECAR_CONTAINER, type Spec } from "../../../../crds/src/index.ts";
import { metamasterContainer, sidecarMounts, sidecarVolumes } from "../metamaster-container.ts";
import { sidecarSecurity } from "../security-context.ts";
import { CONFIG_DIRECTORY, CONFIG_FILE } from "../sidecar-config.ts";
import { isTcp, masterContainerOf, userPodSpec } from "../user-pod.ts";
import type { Stores } from "./store-access.ts";

// The pods of backups and drills (docs/decisions/0046).

export const CHECK_CONTAINER = `${SIDECAR_CONTAINER}-check`;
export const DATABASES_CONTAINER = `${SIDECAR_CONTAINER}-databases`;
const RESTORED_DIRECTORY = "/restored";
/** The user of the sidecar's image. */
const NONROOT = 65_532;
/** The Job's deadline limits the wait for the master. */
const NEVER = 2_147_483_647;
/** The volumes that no other pod shares. A drill may not write to the others. */
const PRIVATE_VOLUMES = ["emptyDir", "ephemeral"] as const;

export function backupPod(spec: Spec, image: string): V1PodSpec {
  const stores = { main: spec.bucket, backup: spec.backup?.bucket };
  // The operator reads the code of an error from the end of the log.
  const container = commandContainer(spec, image, stores, ["backup", "create", "--output=json"]);
  return {
    ...placement(spec),
    containers: [{ ...container, securityContext: withoutRoot(sidecarSecurity(spec)) }],
    volumes: sidecarVolumes(stores),
  };
}

/** Restores the newest backup, starts the master on it, and runs `command`. */
export function drillPod(spec: Spec, image: string, command: readonly string[]): V1PodSpec {
  const stores = { backup: spec.backup?.bucket };
  const { initContainers, volumes, runtimeClassName } = userPodSpec(spec);
  const args = ["restore", "--backup", "latest", "--to", RESTORED_DIRECTORY];
  const restore = commandContainer(spec, image, stores, args);
  const master = drillMaster(spec);
  const { env, envFrom, volumeMounts, workingDir, securityContext, imagePullPolicy } = master;
  const data: V1Volume = {
    name: dataVolume(spec),
    ephemeral: { volumeClaimTemplate: { spec: given(spec.volumeClaimTemplate.spec) } },
  };
  return given({
    ...placement(spec),
    runtimeClassName,
    initContainers: [
      {
        ...restore,
        volumeMounts: [
          ...(restore.volumeMounts ?? []),
          { name: dataVolume(spec), mountPath: RESTORED_DIRECTORY },
        ],
      },
      ...(initContainers ?? []).map((container) => isolated(spec, container)),
      master,
      databasesCheck(spec, image),
    ],
    containers: [
      given({
        name: CHECK_CONTAINER,
        image: master.image,
        imagePullPolicy,
        command: [...command],
        workingDir,
        env,
        envFrom,
        volumeMounts,
        securityContext,
        resources: restore.resources,
        terminationMessagePolicy: master.terminationMessagePolicy,
      }),
    ],
    volumes: [...(volumes ?? []), data, ...sidecarVolumes(stores)],
  });
}

/** Fails the drill if the master serves a new database, on which the user's check may pass too. */
function databasesCheck(spec: Spec, image: string): V1Container {
  const args = [
    "drill-databases",
    `--set=dataDirectory=${spec.dataDirectory}`,
    `--set=exclude=${JSON.stringify(spec.exclude)}`,
  ];
  const container = commandContainer(spec, image, {}, args);
  const data = { name: dataVolume(spec), mountPath: spec.dataDirectory, readOnly: true };
  return {
    ...container,
    name: DATABASES_CONTAINER,
    volumeMounts: [...(container.volumeMounts ?? []), data],
  };
}

function commandContainer(spec: Spec, image: string, stores: Stores, args: string[]): V1Container {
  return given({
    ...metamasterContainer(spec, image),
    args,
    env: [
      // The plugin replaces the arguments.
      { name: "METAMASTER_CONFIG", value: `${CONFIG_DIRECTORY}/${CONFIG_FILE}` },
      ...((spec.sidecar.env ?? []) as V1EnvVar[]),
    ],
    securityContext: sidecarSecurity(spec),
    volumeMounts: sidecarMounts(stores),
  });
}

/**
 * What a pod needs to run where members can. Not their priority, and no rule about other pods:
 * those are about the members' labels.
 */
function placement(spec: Spec): Omit<V1PodSpec, "containers"> {
  const pod = userPodSpec(spec);
  const nodeAffinity = pod.affinity?.nodeAffinity ?? undefined;
  return given({
    restartPolicy: "Never",
    automountServiceAccountToken: false,
    affinity: nodeAffinity && { nodeAffinity },
    nodeSelector: pod.nodeSelector,
    tolerations: pod.tolerations,
    imagePullSecrets: pod.imagePullSecrets,
    securityContext: pod.securityContext,
    dnsPolicy: pod.dnsPolicy,
    dnsConfig: pod.dnsConfig,
    hostAliases: pod.hostAliases,
    enableServiceLinks: pod.enableServiceLinks,
  });
}

/** A backup touches no file of the master. */
function withoutRoot(security: V1SecurityContext): V1SecurityContext {
  if (security.runAsUser !== 0) return security;
  return { ...security, runAsUser: NONROOT, runAsNonRoot: true, capabilities: { drop: ["ALL"] } };
}

/** A native sidecar: the check starts once its startup probe has passed, and its end stops it. */
function drillMaster(spec: Spec): V1Container {
  const container = isolated(spec, masterContainerOf(spec) ?? { name: spec.masterContainer });
  const { env, volumeMounts = [], readinessProbe, startupProbe, ports } = container;
  const port = ports?.find(isTcp)?.containerPort;
  const probe: V1Probe | undefined =
    readinessProbe ?? startupProbe ?? (port === undefined ? undefined : { tcpSocket: { port } });
  const isMounted = volumeMounts.some(({ mountPath }) => mountPath === spec.dataDirectory);
  return given({
    terminationMessagePolicy: "FallbackToLogsOnError",
    ...container,
    restartPolicy: "Always",
    startupProbe: probe && {
      ...probe,
      periodSeconds: 2,
      successThreshold: 1,
      failureThreshold: NEVER,
    },
    env: [
      ...(env ?? []).filter(({ name }) => name !== "METAMASTER_URL"),
      { name: "METAMASTER_URL" },
    ],
    volumeMounts: isMounted
      ? volumeMounts
      : [...volumeMounts, { name: dataVolume(spec), mountPath: spec.dataDirectory }],
  });
}

/** Takes no port of the node, and can't write to a volume that members may use. */
function isolated(spec: Spec, container: V1Container): V1Container {
  const shared = (userPodSpec(spec).volumes ?? [])
    .filter((volume) => !PRIVATE_VOLUMES.some((type) => type in given(volume)))
    .map(({ name }) => name);
  return given({
    ...container,
    ports: container.ports?.map(({ hostPort: _port, hostIP: _address, ...port }) => port),
    volumeMounts: container.volumeMounts?.map((mount) =>
      shared.includes(mount.name) ? { ...mount, readOnly: true } : mount,
    ),
    // A device can't be attached read-only here.
    volumeDevices: container.volumeDevices?.filter(({ name }) => !shared.includes(name)),
  });
}

type Given<T> = { [K in keyof T as undefined extends T[K] ? never : K]: T[K] } & {
  [K in keyof T as undefined extends T[K] ? K : never]?: NonNullable<T[K]>;
};

/** Leaves out the fields without a value. Helm renders them as null. */
function given<T extends object>(object: T): Given<T> {
  const entries = Object.entries(object).filter(([, each]) => each !== undefined && each !== null);
  return Object.fromEntries(entries) as Given<T>;
}
