import { hasCode } from "../base/errors.ts";
import { inClusterAccess } from "../kube/kube-access.ts";
import { KubeClient } from "../kube/kube-client.ts";
import { KubeLeaseStore } from "../kube/kube-lease-store.ts";
import type { Liveness } from "../log/purge/fence.ts";
import { leaseLife } from "../election/lease-life.ts";
import type { LoadedConfig } from "../config/load-config.ts";
import { productVersion, type System } from "./system.ts";

const CALL_MS = 10_000;

export interface OpenLiveness {
  readonly liveness: Liveness;
  readonly close: () => void;
}

/**
 * How to notice that a member of the cluster is alive: by new entries in the log and, in a pod that
 * can read it, by the Kubernetes Lease.
 */
export async function openLiveness(
  { election, cluster }: LoadedConfig["config"],
  { clock }: System,
): Promise<OpenLiveness> {
  const none = { close: () => undefined };
  if (election.type === "Log") return { liveness: "Log", ...none };
  try {
    const access = await inClusterAccess(process.env, election.serviceAccount);
    const client = new KubeClient(
      access,
      { userAgent: `metamaster/${productVersion()}`, callMs: CALL_MS },
      clock,
    );
    const leases = new KubeLeaseStore(client, cluster, {});
    return {
      liveness: async (signal) => leaseLife(await leases.read(signal)),
      close: () => client.close(),
    };
  } catch (error) {
    if (hasCode(error, "KubeNotInCluster")) return { liveness: "Unknown", ...none };
    throw error;
  }
}
