import { CLUSTER_LABEL } from "../../../../api/src/labels.ts";
import { lockDirectoriesOf } from "./layer-config.ts";
import type { Clock } from "../../base/clock.ts";
import { retry } from "../../base/concurrency/retry.ts";
import { codeOf, messageOf, MetaMasterError } from "../../base/errors.ts";
import { inClusterAccess, type KubeAccess } from "../kube/kube-access.ts";
import { KubeClient } from "../kube/kube-client.ts";
import { KubeLeaseStore } from "../kube/kube-lease-store.ts";
import { ClusterPods } from "../pod/cluster-pods.ts";
import { OwnPod } from "../pod/own-pod.ts";
import { PodEvidence } from "../pod/pod-evidence.ts";
import type { HolderCheck } from "../../member/election/lease-candidate.ts";
import { lockHolders } from "../proc/lock-holders.ts";
import type { LoadedConfig } from "../config/load-config.ts";
import { productVersion, type System } from "./system.ts";

/** The time limit of one call to the API server. */
const CALL_MS = 5000;
/** How often `checkLeaseAccess` tries. A new pod's network and rights may take a moment. */
const CHECK_ATTEMPTS = 4;
const CHECK_PAUSE_MS = 1000;

/** The parts of the Kubernetes API that a member in a pod uses. */
export interface Kubernetes {
  readonly client: KubeClient;
  readonly pod: OwnPod;
  readonly pods: ClusterPods;
  readonly leases: KubeLeaseStore;
  readonly holderCheck: HolderCheck;
  readonly podUid: string;
  /** Returns why an earlier token or CA is still in use, or undefined if they are up to date. */
  readonly warning: () => string | undefined;
}

/**
 * Reads the pod's service account, and creates the clients for this member's pod, the cluster's
 * pods and the Lease. Sends no request yet. Throws `KubeNotInCluster` outside a pod or without
 * `election.podUid`.
 */
export async function openKubernetes(
  config: LoadedConfig["config"],
  { clock }: System,
): Promise<Kubernetes> {
  const { election, cluster, member } = config;
  const access = await inClusterAccess(process.env, election.serviceAccount, clock);
  const { podUid } = election;
  if (podUid === undefined) {
    throw new MetaMasterError(
      "KubeNotInCluster",
      "`election.podUid` is not set, so the member can't find its own pod.",
      {
        hint: "Set METAMASTER_ELECTION_POD_UID in the pod's template from the downward API (fieldPath: metadata.uid).",
      },
    );
  }

  const client = clientOf(access, clock);
  const pods = new ClusterPods(client, cluster);
  const evidence = new PodEvidence(client, pods);
  const directories = lockDirectoriesOf(config);
  return {
    client,
    pod: new OwnPod(client, pods, { name: member, uid: podUid }),
    pods,
    podUid,
    warning: () => access.warning?.(),
    leases: new KubeLeaseStore(client, cluster, { [CLUSTER_LABEL]: cluster }),
    holderCheck: {
      // A master that was a child process has died with the earlier sidecar. A master in its own
      // container may still run, and then it holds RocksDB's locks.
      ownMasterEnded: async () => lockHolders(directories()).length === 0,
      hasEnded: ({ uid }, signal) => evidence.hasEnded(uid, signal),
    },
  };
}

/**
 * Reads the cluster's Lease, which need not exist. Throws if this pod can't, because no member
 * could then become primary.
 */
export async function checkLeaseAccess(
  { election, cluster }: LoadedConfig["config"],
  { clock }: System,
  signal: AbortSignal,
): Promise<void> {
  const access = await inClusterAccess(process.env, election.serviceAccount, clock);
  const client = clientOf(access, clock);
  const onError = (cause: unknown, { attempt }: { readonly attempt: number }): void => {
    if (attempt < CHECK_ATTEMPTS) return;
    const message = `The members could not elect a primary through the API server at ${access.url}. ${messageOf(cause)}.`;
    throw new MetaMasterError(codeOf(cause), message, {
      cause,
      hint: "Let the pods of this namespace reach the API server. Check NetworkPolicies, firewalls and the service mesh.",
    });
  };
  try {
    await retry({ clock, signal, pauseMs: () => CHECK_PAUSE_MS, onError }, () =>
      new KubeLeaseStore(client, cluster, {}).read(signal),
    );
  } finally {
    client.close();
  }
}

function clientOf(access: KubeAccess, clock: Clock): KubeClient {
  const userAgent = `metamaster/${productVersion()}`;
  return new KubeClient(access, { userAgent, callMs: CALL_MS }, clock);
}
