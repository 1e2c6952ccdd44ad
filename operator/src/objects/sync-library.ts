import type { V1Container, V1EnvVar, V1Volume, V1VolumeMount } from "@kubernetes/client-node";
import type { Spec } from "../../../crds/src/index.ts";

// A preloaded library makes the master's fsync wait for the bucket (`durability: OnSync`,
// docs/decisions/0018) and holds its process on a standby (`gate: HoldProcess`,
// docs/decisions/0020). The sidecar copies the library to this volume before the master starts.

const VOLUME = "metamaster-sync";
const DIRECTORY = "/run/metamaster-sync";
/** sidecar/native/hold.c */
export const HOLD_PROGRAM = `${DIRECTORY}/hold`;
const PRELOAD = "LD_PRELOAD";
/** Holds the user's value of `LD_PRELOAD`, which can be a `valueFrom`. */
const USER_PRELOAD = "METAMASTER_USER_LD_PRELOAD";

/** Whether the pod has the volume with the library and `hold`. */
function isShared({ durability, gate }: Spec): boolean {
  return durability === "OnSync" || gate === "HoldProcess";
}

/** True if the template has the command. Then `hold` starts it, and needs no library to wait. */
export function hasCommand({ command }: V1Container): boolean {
  return (command ?? []).length > 0;
}

export function syncVolumes(spec: Spec): readonly V1Volume[] {
  if (!isShared(spec)) return [];
  // The library's lists of writes take up to 8.2 MiB of it.
  return [{ name: VOLUME, emptyDir: { medium: "Memory", sizeLimit: "16Mi" } }];
}

export function syncMounts(spec: Spec): readonly V1VolumeMount[] {
  return isShared(spec) ? [{ name: VOLUME, mountPath: DIRECTORY }] : [];
}

/** The sidecar's setting for the volume. */
export function syncDirectory(spec: Spec): string | undefined {
  return isShared(spec) ? DIRECTORY : undefined;
}

/** The master's variables with the library. Keeps the libraries that the user preloads. */
export function withSyncLibrary(spec: Spec, container: V1Container): readonly V1EnvVar[] {
  const env = container.env ?? [];
  const sync =
    spec.durability === "OnSync"
      ? [{ name: "METAMASTER_SYNC", value: `${DIRECTORY}/sync.sock` }]
      : [];
  // `hold` preloads the library itself, and also keeps the libraries that the image preloads.
  if (!isShared(spec) || hasCommand(container)) return [...env, ...sync];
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
