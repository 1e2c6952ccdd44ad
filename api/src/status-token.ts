/**
 * The token with which the operator and the kubectl plugin read a member's status on port 8400.
 *
 * It is a digest of the pod's UID and of the sidecar's configuration file, which is an annotation
 * of the pod. So whoever may read the pod object can compute it, and it needs no Secret. A pod's
 * UID alone would not do, because kube-state-metrics tells it to any caller. The file can't be
 * guessed, because the operator writes the UID of the MetaMasterCluster into it.
 *
 * Each pod has a token of its own. If a pod claims the IP address of another tenant's member, that
 * member receives the wrong token, and refuses the request.
 */
import { createHash } from "node:crypto";
import { CONFIG_ANNOTATION } from "./labels.ts";

/** The header with the token. The API server's proxy would remove `Authorization`. */
export const STATUS_TOKEN_HEADER = "metamaster-status-token";

interface Pod {
  readonly metadata?: {
    readonly uid?: string;
    readonly annotations?: Readonly<Record<string, string>>;
  };
}

/** Computes the token of the member that has this pod UID and this configuration file. */
export function statusToken(podUid: string, configText: string): string {
  return createHash("sha256").update(`${podUid}\n${configText}`).digest("hex");
}

/** Returns the HTTP headers with which to request the status of the member in `pod`. */
export function statusHeaders({ metadata }: Pod): Record<string, string> {
  const configText = metadata?.annotations?.[CONFIG_ANNOTATION] ?? "";
  return { [STATUS_TOKEN_HEADER]: statusToken(metadata?.uid ?? "", configText) };
}
