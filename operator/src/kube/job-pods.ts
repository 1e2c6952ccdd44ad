import type { V1Job, V1Pod } from "@kubernetes/client-node";

export function podSelectorOf({ metadata }: V1Job): string {
  return `batch.kubernetes.io/controller-uid=${metadata?.uid ?? ""}`;
}

/** A Job replaces an evicted pod, and the last one decides its result. */
export function newestPod(pods: readonly V1Pod[]): V1Pod | undefined {
  return pods.toSorted((a, b) => Date.parse(createdAt(b)) - Date.parse(createdAt(a)))[0];
}

/** The type says `Date`, but the API server's JSON has a string. */
export function createdAt({ metadata }: V1Job | V1Pod): string {
  return String(metadata?.creationTimestamp);
}
