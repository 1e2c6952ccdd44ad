import type { V1Container, V1EnvVar, V1Volume, V1VolumeMount } from "@kubernetes/client-node";
import type { Spec } from "../../../crds/src/index.ts";
import { masterContainerOf } from "./user-pod.ts";

// A preloaded library makes the master's fsync wait for the bucket (`durability: OnSync`) and holds
// its process on a standby (`gate: HoldProcess`). The sidecar copies the library to this volume
// before the master starts.

const VOLUME = "metamaster-sync";
const DIRECTORY = "/run/metamaster-sync";
/** The path of `hold` (sidecar/native/hold.c), which wraps the master's command and exec probes. */
export const HOLD_PROGRAM = `${DIRECTORY}/hold`;
const PRELOAD = "LD_PRELOAD";
/** Holds the user's value of `LD_PRELOAD`, which can be a `valueFrom`. */
const USER_PRELOAD = "METAMASTER_USER_LD_PRELOAD";

/** Whether the master's process needs the preloaded library, or the program `hold` in its place. */
function needsLibrary({ durability, gate }: Spec): boolean {
  return durability === "OnSync" || gate === "HoldProcess";
}

/**
 * Whether the pod needs the volume with the preloaded library and the program `hold`. The sidecar
 * also needs it to answer for the master's liveness probe.
 */
function needsSyncVolume(spec: Spec): boolean {
  return needsLibrary(spec) || Boolean(masterContainerOf(spec)?.livenessProbe);
}

/**
 * Whether the container sets `command`, instead of using its image's entrypoint. The program `hold`
 * can then wrap the command, and needs no library to make the master wait.
 */
export function hasCommand({ command }: V1Container): boolean {
  return (command ?? []).length > 0;
}

/**
 * Returns the in-memory volume for the preloaded library and the program `hold`, or [] if the spec
 * doesn't need it.
 */
export function syncVolumes(spec: Spec): readonly V1Volume[] {
  if (!needsSyncVolume(spec)) return [];
  // The library's lists of writes take up to 8.2 MiB of it.
  return [{ name: VOLUME, emptyDir: { medium: "Memory", sizeLimit: "16Mi" } }];
}

/**
 * Returns the mount of the volume with the preloaded library, or [] if the spec doesn't need it.
 */
export function syncMounts(spec: Spec): readonly V1VolumeMount[] {
  return needsSyncVolume(spec) ? [{ name: VOLUME, mountPath: DIRECTORY }] : [];
}

/**
 * Returns where the volume with the preloaded library is mounted, or undefined if the spec doesn't
 * need it.
 */
export function syncDirectory(spec: Spec): string | undefined {
  return needsSyncVolume(spec) ? DIRECTORY : undefined;
}

/**
 * Returns the master's environment variables, plus those that preload and configure the library if
 * the spec needs it. A container that sets `command` gets no `LD_PRELOAD`, because the program
 * `hold` preloads the library. Libraries in the user's own `LD_PRELOAD` stay loaded.
 */
export function withSyncLibrary(spec: Spec, container: V1Container): readonly V1EnvVar[] {
  const env = container.env ?? [];
  const sync =
    spec.durability === "OnSync"
      ? [{ name: "METAMASTER_SYNC", value: `${DIRECTORY}/sync.sock` }]
      : [];
  // `hold` preloads the library itself, and also keeps the libraries that the image preloads.
  if (!needsLibrary(spec) || hasCommand(container)) return [...env, ...sync];

  const isHeld = spec.gate === "HoldProcess";
  const library = `${DIRECTORY}/sync-barrier.so`;
  const preloaded = env.find(({ name }) => name === PRELOAD);
  return [
    ...env.filter((each) => each !== preloaded),
    ...(preloaded === undefined ? [] : [{ ...preloaded, name: USER_PRELOAD }]),
    { name: PRELOAD, value: preloaded === undefined ? library : `${library}:$(${USER_PRELOAD})` },
    ...sync,
    ...(isHeld ? [{ name: "METAMASTER_HOLD", value: `${DIRECTORY}/hold.sock` }] : []),
  ];
}
