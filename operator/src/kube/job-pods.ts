import type { V1Job, V1Pod } from "@kubernetes/client-node";

/** Returns the label selector for the pods of a Job. */
export function podSelectorOf({ metadata }: V1Job): string {
  return `batch.kubernetes.io/controller-uid=${metadata?.uid ?? ""}`;
}

/**
 * Returns the pod that was created last. A Job replaces an evicted pod, and its last pod decides
 * the result.
 */
export function newestPod(pods: readonly V1Pod[]): V1Pod | undefined {
  return pods.toSorted((a, b) => Date.parse(createdAt(b)) - Date.parse(createdAt(a)))[0];
}

/**
 * Returns the object's creation time as a string. The library's type says `Date`, but the API
 * server's JSON has a string.
 */
export function createdAt({ metadata }: V1Job | V1Pod): string {
  return String(metadata?.creationTimestamp);
}
