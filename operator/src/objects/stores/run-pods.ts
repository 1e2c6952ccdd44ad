import type {
  V1Container,
  V1EnvVar,
  V1PodSpec,
  V1Probe,
  V1SecurityContext,
  V1Volume,
} from "@kubernetes/client-node";
import {
  dataVolume,
  LOCAL_HTTP_PORT,
  SIDECAR_CONTAINER,
  type Spec,
} from "../../../../crds/src/index.ts";
import { metamasterContainer, sidecarMounts, sidecarVolumes } from "../metamaster-container.ts";
import { sidecarSecurity } from "../security-context.ts";
import { CONFIG_DIRECTORY, CONFIG_FILE } from "../sidecar-config.ts";
import { isTcp, masterContainerOf, userPodSpec } from "../user-pod.ts";
import { isolationContainer, withMasterProbe, withoutNetworkProbes } from "./drill-network.ts";
import type { Stores } from "./store-access.ts";

// The pods of backups and drills.

/** The name of the drill's container that runs the user's check. */
export const CHECK_CONTAINER = `${SIDECAR_CONTAINER}-check`;
/** The name of the drill's container that checks that the master uses the restored databases. */
export const DATABASES_CONTAINER = `${SIDECAR_CONTAINER}-databases`;
/** The name of the drill's container that stands in for the sidecar. */
const STUB_CONTAINER = `${SIDECAR_CONTAINER}-stub`;
const STUB_ADDRESS = `127.0.0.1:${LOCAL_HTTP_PORT}`;
const STUB_URL: V1EnvVar = { name: "METAMASTER_URL", value: `http://${STUB_ADDRESS}` };
const RESTORED_DIRECTORY = "/restored";
/** The user of the sidecar's image. */
const NONROOT = 65_532;
/** A failure threshold that is never reached. The Job's deadline limits the wait for the master. */
const NEVER = 2_147_483_647;
/** The volumes that no other pod shares. A drill may not write to the others. */
const PRIVATE_VOLUMES = ["emptyDir", "ephemeral"] as const;

type Drill = NonNullable<NonNullable<Spec["backup"]>["drill"]>;

/** Builds the spec of the pod that runs `backup create`, as a user other than root. */
export function backupPod(spec: Spec, image: string): V1PodSpec {
  const stores = { main: spec.bucket, backup: spec.backup?.bucket };
  // The operator reads the code of an error from the end of the log.
  const container = commandContainer(spec, image, stores, ["backup", "create", "--output=json"]);
  return {
    ...commonPodSettings(spec),
    containers: [{ ...container, securityContext: withoutRoot(sidecarSecurity(spec)) }],
    volumes: sidecarVolumes(stores),
  };
}

/**
 * Builds the spec of a drill's pod. The pod restores the newest backup to a temporary volume,
 * starts the master on it, and then runs the user's check in the master's image. Unless the drill's
 * `network` is `Open`, the pod loses its network before any container of the user starts.
 */
export function drillPod(spec: Spec, image: string, { check, network }: Drill): V1PodSpec {
  const stores = { backup: spec.backup?.bucket };
  const { initContainers, volumes, runtimeClassName } = userPodSpec(spec);
  const args = ["restore", "--backup", "latest", "--to", RESTORED_DIRECTORY];
  const restore = commandContainer(spec, image, stores, args);
  const master = drillMaster(spec);
  const { env, envFrom, volumeMounts, workingDir, securityContext, imagePullPolicy } = master;
  const data: V1Volume = {
    name: dataVolume(spec),
    ephemeral: { volumeClaimTemplate: { spec: withoutUnset(spec.volumeClaimTemplate.spec) } },
  };

  const users = [...(initContainers ?? []).map((each) => isolatedContainer(spec, each)), master];
  const databases = databasesCheck(spec, image);
  const afterRestore =
    network === "Open"
      ? [...users, databases]
      : [
          isolationContainer(spec, image),
          ...users.map(withoutNetworkProbes),
          withMasterProbe(databases, master),
        ];

  return withoutUnset({
    ...commonPodSettings(spec),
    runtimeClassName,
    initContainers: [
      {
        ...restore,
        volumeMounts: [
          ...(restore.volumeMounts ?? []),
          { name: dataVolume(spec), mountPath: RESTORED_DIRECTORY },
        ],
      },
      stubSidecar(spec, image),
      ...afterRestore,
    ],
    containers: [
      withoutUnset({
        name: CHECK_CONTAINER,
        image: master.image,
        imagePullPolicy,
        command: [...check],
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

/**
 * Builds the container that tells the master that it is primary, and answers its barriers. It keeps
 * running, and the next container starts once it listens.
 */
function stubSidecar(spec: Spec, image: string): V1Container {
  const args = ["drill-sidecar", `--set=http.address=${STUB_ADDRESS}`];
  // The kubelet's own probes can't reach loopback.
  const command = [
    "/bin/node",
    "-e",
    `net.connect(${LOCAL_HTTP_PORT}, "127.0.0.1").resume().end()`,
  ];
  return {
    ...commandContainer(spec, image, {}, args),
    name: STUB_CONTAINER,
    restartPolicy: "Always",
    startupProbe: {
      exec: { command },
      periodSeconds: 1,
      timeoutSeconds: 10,
      failureThreshold: NEVER,
    },
  };
}

/**
 * Builds the container that fails a drill if the master serves a new database instead of the
 * restored one. The user's check might pass on either. It also waits until the master has loaded.
 */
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
    env: [...(container.env ?? []), STUB_URL],
    volumeMounts: [...(container.volumeMounts ?? []), data],
  };
}

/**
 * Builds a container that runs MetaMaster's command line with `args`, and has access to `stores`.
 */
export function commandContainer(
  spec: Spec,
  image: string,
  stores: Stores,
  args: string[],
): V1Container {
  return withoutUnset({
    ...metamasterContainer(spec, image),
    args,
    env: [
      // Pass the path in a variable, because the kubectl plugin replaces the arguments.
      { name: "METAMASTER_CONFIG", value: `${CONFIG_DIRECTORY}/${CONFIG_FILE}` },
      ...((spec.sidecar.env ?? []) as V1EnvVar[]),
    ],
    securityContext: sidecarSecurity(spec),
    volumeMounts: sidecarMounts(stores),
  });
}

/**
 * Returns the pod settings that all Jobs share. Most are copied from the user's template, so that
 * the pod can run where members can. The members' priority is left out, and so are rules about
 * other pods, because those refer to the members' labels.
 */
export function commonPodSettings(spec: Spec): Omit<V1PodSpec, "containers"> {
  const pod = userPodSpec(spec);
  const nodeAffinity = pod.affinity?.nodeAffinity ?? undefined;
  return withoutUnset({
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

/**
 * Returns the security context with root replaced by the image's unprivileged user, without
 * capabilities. A backup doesn't need root, because it touches none of the master's files.
 */
function withoutRoot(security: V1SecurityContext): V1SecurityContext {
  if (security.runAsUser !== 0) return security;
  return { ...security, runAsUser: NONROOT, runAsNonRoot: true, capabilities: { drop: ["ALL"] } };
}

/**
 * Builds the master's container for a drill, as an init container that keeps running (a native
 * sidecar). Kubernetes then starts the check once the master's startup probe has passed, and stops
 * the master when the check exits. That probe is the master's readiness probe, or else its own
 * startup probe, or else a check of its first TCP port. `METAMASTER_URL` leads to the drill's stub,
 * so that the master can't reach a member.
 */
function drillMaster(spec: Spec): V1Container {
  const container = isolatedContainer(
    spec,
    masterContainerOf(spec) ?? { name: spec.masterContainer },
  );
  const { env, volumeMounts = [], readinessProbe, startupProbe, ports } = container;
  const port = ports?.find(isTcp)?.containerPort;
  const probe: V1Probe | undefined =
    readinessProbe ?? startupProbe ?? (port === undefined ? undefined : { tcpSocket: { port } });
  const isMounted = volumeMounts.some(({ mountPath }) => mountPath === spec.dataDirectory);

  return withoutUnset({
    terminationMessagePolicy: "FallbackToLogsOnError",
    ...container,
    restartPolicy: "Always",
    startupProbe: probe && {
      ...probe,
      periodSeconds: 2,
      successThreshold: 1,
      failureThreshold: NEVER,
    },
    env: [...(env ?? []).filter(({ name }) => name !== STUB_URL.name), STUB_URL],
    volumeMounts: isMounted
      ? volumeMounts
      : [...volumeMounts, { name: dataVolume(spec), mountPath: spec.dataDirectory }],
  });
}

/**
 * Returns a copy of a user's container that can't disturb the members: it has no host ports, and
 * can't write to volumes that members may use.
 */
function isolatedContainer(spec: Spec, container: V1Container): V1Container {
  const shared = (userPodSpec(spec).volumes ?? [])
    .filter((volume) => !PRIVATE_VOLUMES.some((type) => type in withoutUnset(volume)))
    .map(({ name }) => name);
  return withoutUnset({
    ...container,
    ports: container.ports?.map(({ hostPort: _port, hostIP: _address, ...port }) => port),
    volumeMounts: container.volumeMounts?.map((mount) =>
      shared.includes(mount.name) ? { ...mount, readOnly: true } : mount,
    ),
    // A device can't be attached read-only here.
    volumeDevices: container.volumeDevices?.filter(({ name }) => !shared.includes(name)),
  });
}

type WithoutUnset<T> = { [K in keyof T as undefined extends T[K] ? never : K]: T[K] } & {
  [K in keyof T as undefined extends T[K] ? K : never]?: NonNullable<T[K]>;
};

/** Returns a shallow copy without undefined and null fields. Helm renders empty fields as null. */
function withoutUnset<T extends object>(object: T): WithoutUnset<T> {
  const entries = Object.entries(object).filter(([, each]) => each !== undefined && each !== null);
  return Object.fromEntries(entries) as WithoutUnset<T>;
}
