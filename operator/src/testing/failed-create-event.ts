import type { CoreV1Event } from "@kubernetes/client-node";

let count = 0;

/** The event that Kubernetes records when it can't create a pod of a StatefulSet. */
export function failedCreateEvent(name: string, message: string): CoreV1Event {
  const now = new Date();
  return {
    apiVersion: "v1",
    kind: "Event",
    metadata: { name: `${name}.${++count}`, namespace: "default" },
    involvedObject: { apiVersion: "apps/v1", kind: "StatefulSet", name, namespace: "default" },
    type: "Warning",
    reason: "FailedCreate",
    message,
    firstTimestamp: now,
    lastTimestamp: now,
  };
}
