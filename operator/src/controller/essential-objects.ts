import type { V1Service, V1StatefulSet } from "@kubernetes/client-node";
import { PROXIED_PORTS_LABEL } from "../../../api/src/labels.ts";
import type { MetaMasterCluster } from "../../../crds/src/index.ts";
import type { Clock } from "../../../sidecar/src/base/clock.ts";
import { nameOf, type Manifest } from "../base/object.ts";
import { RejectedError } from "../kube/api-errors.ts";
import type { EventRecorder } from "../kube/event-recorder.ts";
import type { ObjectStore } from "../kube/object-store.ts";
import type { Writer } from "../kube/writer.ts";
import { primaryOf, unreachablePrimary, type Member } from "../members/member.ts";
import { disruptionBudget } from "../objects/disruption-budget.ts";
import { withInheritedMetadata } from "../objects/live-metadata.ts";
import { offeredRevision, renderedAnnotation, storedRendering } from "../objects/rendering.ts";
import { bypassError, plannedPorts, withoutBypass } from "../objects/reply-proxy.ts";
import { servedPorts, type ServedPorts } from "../objects/served-ports.ts";
import { primaryService } from "../objects/services.ts";
import { statefulSet } from "../objects/stateful-set.ts";
import { budgetTerms } from "./placement/budget-terms.ts";
import { RetryBackoff } from "./retry-backoff.ts";

export interface EssentialObjectsDeps {
  readonly store: ObjectStore;
  readonly writer: Writer;
  readonly recorder: EventRecorder;
  readonly clock: Clock;
}

/** Applies the objects that a failover needs while the rest of the spec can't be applied. */
export class EssentialObjects {
  readonly #deps: EssentialObjectsDeps;
  /** The backoff after a rejection, by the kind and name of the object. */
  readonly #backoffs = new Map<string, RetryBackoff>();

  constructor(deps: EssentialObjectsDeps) {
    this.#deps = deps;
  }

  /**
   * Applies the disruption budget and the primary's Service, and takes an unproven pod template out
   * of the StatefulSet. A rejected object causes a warning event, unless the message equals
   * `specProblem`, which has been reported already.
   */
  async apply(
    cluster: MetaMasterCluster,
    members: readonly Member[],
    specProblem: string,
  ): Promise<void> {
    const { name, namespace } = cluster.metadata;
    const set = this.#deps.store.get("StatefulSet", name, namespace);
    const replicas = set?.spec?.replicas ?? 0;
    const withdrawn = set && withoutCanary(cluster, set);
    if (withdrawn !== undefined) await this.#applyOne(cluster, withdrawn, specProblem);

    const claims = this.#deps.store.listOf("PersistentVolumeClaim", cluster);
    // Without the budget, a drain could evict all members at once.
    const budget = disruptionBudget(cluster, budgetTerms(cluster, replicas, members, claims));
    await this.#applyOne(cluster, budget, specProblem);
    await deleteRoleBudgets(cluster, this.#deps);

    const service = essentialService(cluster, members, this.#deps.store);
    if (service !== undefined) await this.#applyOne(cluster, service, specProblem);
  }

  /**
   * Applies one object, unless it is still in its backoff. A rejection doesn't throw. It starts the
   * backoff, and is recorded as a warning event unless its message equals `specProblem`.
   */
  async #applyOne(
    cluster: MetaMasterCluster,
    manifest: Manifest,
    specProblem: string,
  ): Promise<void> {
    const { store, writer, recorder, clock } = this.#deps;
    const key = `${manifest.kind} ${manifest.metadata.name}`;
    const backoff = this.#backoffs.get(key) ?? new RetryBackoff(clock);
    this.#backoffs.set(key, backoff);
    if (backoff.rejectionOf(key) !== undefined) return;

    try {
      await writer.apply(withInheritedMetadata(cluster, manifest), store.current(manifest));
      backoff.reset();
    } catch (error) {
      if (!(error instanceof RejectedError)) throw error;
      const { message } = error;
      backoff.recordRejection(key, message);
      if (message !== specProblem) {
        await recorder.record(cluster, { type: "Warning", reason: "SpecNotApplied", message });
      }
    }
  }
}

/**
 * Deletes the two budgets, one for each role, that version 0.3.0 gave a cluster, once the budget
 * for all members exists. Kubernetes refuses to evict a pod that has more than one budget.
 */
export async function deleteRoleBudgets(
  cluster: MetaMasterCluster,
  { store, writer }: Pick<EssentialObjectsDeps, "store" | "writer">,
): Promise<void> {
  const budgets = store.listOf("PodDisruptionBudget", cluster);
  const named = (suffix: string): typeof budgets =>
    budgets.filter((each) => nameOf(each) === `${cluster.metadata.name}-${suffix}`);
  if (named("members").length === 0) return;
  for (const budget of [...named("primary"), ...named("standby")]) await writer.delete(budget);
}

/**
 * Builds the primary's Service while the rest of the spec can't be applied, because a new primary
 * may have other ports. If the spec would let clients bypass the sidecar, the Service is built
 * without that bypass. In that case it returns undefined, to leave the Service as it is, if there
 * is no primary or the Service already selects it.
 */
export function essentialService(
  cluster: MetaMasterCluster,
  members: readonly Member[],
  store: Pick<ObjectStore, "listOf">,
): Manifest<V1Service> | undefined {
  const served = currentPorts(cluster, members, store);
  if (bypassError(cluster.spec) === undefined) return primaryService(cluster, served);
  const pod = (primaryOf(members) ?? unreachablePrimary(members))?.pod.spec;
  const isSelected = selectedPorts(cluster, store) === served.selector[PROXIED_PORTS_LABEL];
  if (pod === undefined || isSelected) return undefined;
  const spec = withoutBypass(cluster.spec, served.proxied.length > 0 ? pod : undefined);
  return primaryService({ ...cluster, spec }, served);
}

/**
 * Builds the StatefulSet with the last good pod template, if `set` still has the template that it
 * got for a canary. Returns undefined otherwise, and with the update policy `OnDelete`.
 */
function withoutCanary(cluster: MetaMasterCluster, set: V1StatefulSet): Manifest | undefined {
  const stored = storedRendering(set);
  const isOffered = stored !== undefined && stored.revision !== offeredRevision(set);
  if (!isOffered || cluster.spec.update.policy === "OnDelete") return undefined;
  return statefulSet(cluster, {
    template: stored.template,
    annotations: renderedAnnotation(stored),
    replicas: set.spec?.replicas ?? 0,
    existing: set,
  });
}

/**
 * Finds the ports that the Service should lead to now: those of the primary's pod. Without a
 * primary, the Service keeps its ports if a pod has them. Otherwise it gets those of the first pod,
 * or those of the spec if there is no pod.
 */
export function currentPorts(
  cluster: MetaMasterCluster,
  members: readonly Member[],
  store: Pick<ObjectStore, "listOf">,
): ServedPorts {
  const primary = primaryOf(members) ?? unreachablePrimary(members);
  if (primary !== undefined) return servedPorts(primary.pod);
  const selected = selectedPorts(cluster, store);
  const pods = members.map(({ pod }) => pod);
  const match = pods.find(({ metadata }) => metadata?.labels?.[PROXIED_PORTS_LABEL] === selected);
  const pod = match ?? pods[0];
  return pod === undefined ? plannedPorts(cluster.spec) : servedPorts(pod);
}

/** Returns the value of `PROXIED_PORTS_LABEL` that the primary's Service selects now. */
function selectedPorts(
  cluster: MetaMasterCluster,
  store: Pick<ObjectStore, "listOf">,
): string | undefined {
  const name = `${cluster.metadata.name}-primary`;
  const service = store.listOf("Service", cluster).find(({ metadata }) => metadata?.name === name);
  return service?.spec?.selector?.[PROXIED_PORTS_LABEL];
}
