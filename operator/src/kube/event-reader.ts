import { CoreV1Api, type KubeConfig } from "@kubernetes/client-node";

/** Kubernetes retries at least every 15 minutes, and records an event each time. */
const EVENT_AGE_MS_MAX = 20 * 60_000;

/** A StatefulSet. */
export interface PodOwner {
  readonly namespace: string;
  readonly name: string;
}

/** Reads what the controllers of Kubernetes report in events only. */
export class EventReader {
  readonly #api: CoreV1Api;

  constructor(kubeConfig: KubeConfig) {
    this.#api = kubeConfig.makeApiClient(CoreV1Api);
  }

  /** Why Kubernetes can't create the pods of a StatefulSet; undefined: no error reported. */
  async podCreationError(owner: PodOwner, nowMs: number): Promise<string | undefined> {
    const { namespace, name } = owner;
    const fieldSelector = `involvedObject.kind=StatefulSet,involvedObject.name=${name},reason=FailedCreate`;
    const { items } = await this.#api.listNamespacedEvent({ namespace, fieldSelector });
    const recent = items
      .map(({ message, lastTimestamp, eventTime, metadata }) => ({
        message: message ?? "",
        ms: (lastTimestamp ?? eventTime ?? metadata.creationTimestamp)?.getTime() ?? 0,
      }))
      .filter(({ message, ms }) => nowMs - ms < EVENT_AGE_MS_MAX && message !== "");
    const [latest] = recent.toSorted((a, b) => b.ms - a.ms);
    // The same cause must always give the same text.
    return latest?.message.replace(/^\(combined from similar events\): /, "");
  }
}
