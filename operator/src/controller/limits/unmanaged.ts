import type { Condition, Phase } from "../../../../crds/src/index.ts";
import type { Clock } from "../../../../sidecar/src/base/clock.ts";
import { kubernetesTime } from "../../base/duration.ts";
import { statusCodeOf } from "../../kube/api-errors.ts";
import type { ClusterSummary, ObjectStore } from "../../kube/object-store.ts";
import type { Writer } from "../../kube/writer.ts";
import { consequence, fieldsOf, type ConditionValue } from "../conditions/condition.ts";

const EFFECT =
  "Until then the operator neither changes nor deletes this cluster. Its members keep running, and failover still works.";
/** How often a suspended namespace is checked. Each check lists all its objects. */
const CHECK_MS = 60_000;
/** The most statuses that are written in one check of a namespace. */
const BATCH = 20;

export interface UnmanagedDeps {
  readonly store: ObjectStore;
  readonly writer: Pick<Writer, "updateStatus">;
  readonly clock: Pick<Clock, "wallMs">;
}

/**
 * Handles clusters whose objects don't fit into the operator's memory, and says so in their status.
 * If a whole namespace doesn't fit, the cache drops it, and it is called "suspended".
 */
export class Unmanaged {
  readonly #deps: UnmanagedDeps;

  constructor(deps: UnmanagedDeps) {
    this.#deps = deps;
  }

  /**
   * Returns whether a cluster or its namespace is too large for the operator to manage. `key` is
   * `namespace/name`, or `namespace/` for a suspended namespace.
   */
  includes(key: string): boolean {
    const [namespace = "", name = ""] = key.split("/");
    const { store } = this.#deps;
    return store.isSuspended(namespace) || store.findTooLarge(namespace, name) !== undefined;
  }

  /**
   * Writes into a cluster's status that it is too large to manage. For the key of a suspended
   * namespace, it first tries to resume the namespace, and otherwise writes to its clusters.
   * Returns the milliseconds until the next call, or undefined if none is needed before something
   * changes.
   */
  async report(key: string): Promise<number | undefined> {
    const [namespace = "", name = ""] = key.split("/");
    if (name === "") return await this.#checkNamespace(namespace);
    const found = this.#deps.store.findTooLarge(namespace, name);
    if (found === undefined) return undefined;
    const message = `${found.what} too large for the operator, or nested too deeply. Move long texts and lists into a ConfigMap, and delete what isn't needed. ${EFFECT}`;
    if (!hasMessage(found.cluster, message)) await this.#write(found.cluster, message);
    return undefined;
  }

  /**
   * Resumes a suspended namespace if it fits into memory again. Otherwise it reports the problem in
   * the status of up to `BATCH` clusters. Returns the milliseconds until the next check.
   */
  async #checkNamespace(namespace: string): Promise<number> {
    const { store } = this.#deps;
    if (await store.resume(namespace)) return CHECK_MS;

    const message = `The objects in the namespace ${namespace} don't fit into the operator's memory. Delete MetaMasterClusters or objects with their label, or raise the operator's memory limit. ${EFFECT}`;
    const outdated: ClusterSummary[] = [];
    await store.readSummaries(namespace, (cluster) => {
      if (!hasMessage(cluster, message)) outdated.push(cluster);
      return outdated.length < BATCH;
    });
    for (const cluster of outdated) await this.#write(cluster, message);
    return outdated.length < BATCH ? CHECK_MS : 1000;
  }

  /**
   * Writes a status that says `TooLarge` with this message. It removes the fields that the operator
   * no longer observes, and keeps those that it must remember.
   */
  async #write(cluster: ClusterSummary, message: string): Promise<void> {
    const { writer, clock } = this.#deps;
    const { primary: _p, members: _m, readyReplicas: _r, lag: _l, ...kept } = cluster.status ?? {};
    const observedGeneration = cluster.metadata.generation ?? 0;
    const lastTransitionTime = kubernetesTime(clock.wallMs());
    const ready = consequence("Unknown", "The operator doesn't observe this cluster", "Degraded");
    const degraded: ConditionValue<"Degraded"> = { status: "True", reason: "TooLarge", message };
    const times = { lastTransitionTime, observedGeneration };
    const conditions: Condition[] = [
      { type: "Ready", ...fieldsOf(ready), ...times },
      { type: "Degraded", ...fieldsOf(degraded), ...times },
    ];

    try {
      await writer.updateStatus(cluster, {
        ...kept,
        conditions,
        phase: "Unknown" satisfies Phase,
        observedGeneration,
      });
    } catch (error) {
      // The resource has changed in the meantime, and is checked again.
      if (statusCodeOf(error) !== 404 && statusCodeOf(error) !== 409) throw error;
    }
  }
}

/** Returns whether the status is of the current generation, and a condition has this message. */
function hasMessage({ metadata, status }: ClusterSummary, message: string): boolean {
  const isCurrent = status?.observedGeneration === metadata.generation;
  return isCurrent && status?.conditions?.some((each) => each.message === message) === true;
}
