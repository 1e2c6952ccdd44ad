// A container reads some Secrets and ConfigMaps only when it starts: for its environment, and for
// mounts with `subPath`. These are its _start inputs_. The operator mounts a copy of each in the
// sidecar, where the kubelet keeps it up to date. So the sidecar can see that one has changed,
// although neither it nor the operator may read Secrets through the API.
//
// The master can read the sidecar's files through /proc. So the sidecar gets a copy only of what the
// master's own container is given, and doesn't see the start inputs that only other containers have.
import { GROUP } from "./group.ts";

/** The sidecar's directory that has one folder for each Secret and ConfigMap. */
export const INPUTS_DIRECTORY = "/run/metamaster-inputs";
/** On a pod: the sidecar sets a new value to make the kubelet update the pod's volumes. */
export const REFRESH_ANNOTATION = `${GROUP}/refresh-inputs`;
/** How long a deleted primary keeps serving while its standbys replace their pods. */
export const PRE_STOP_SWITCHOVER_SECONDS = 25;
/** On a standby's pod: its start inputs have changed, and it waits for its turn to be replaced. */
export const OUTDATED_ANNOTATION = `${GROUP}/inputs-outdated`;
/** The file in each folder that has the value of `REFRESH_ANNOTATION` as of the last update. */
export const REFRESH_FILE = ".metamaster-refresh";
/** Each key without which a container can't start has a second file, whose name begins like this. */
export const KEY_FILE_PREFIX = ".metamaster-key-";
/**
 * The file in the copy of an object that the master needs to start, but whose changes it sees by
 * itself. Only its deletion counts, which keeps a standby from replacing its pod.
 */
export const LIVE_FILE = ".metamaster-live";
