import type { V1StatefulSet } from "@kubernetes/client-node";
import type { MetaMasterCluster } from "../../../crds/src/index.ts";
import { digestOf } from "../base/digest.ts";
import type { Manifest } from "../base/object.ts";
import { disruptionBudget, type BudgetTerms } from "./disruption-budget.ts";
import { withInheritedMetadata } from "./live-metadata.ts";
import { clusterRoleBinding, role, roleBinding, serviceAccount } from "./rbac.ts";
import {
  inputsDigestOf,
  renderedAnnotation,
  restartedAt,
  sourceOf,
  type Rendering,
} from "./rendering.ts";
import { headlessService, primaryService, standbyService } from "./services.ts";
import type { ServedPorts } from "./served-ports.ts";
import { podTemplate, statefulSet } from "./stateful-set.ts";
import { withPullSecrets } from "./user-pod.ts";

/** Everything besides the resource itself that a cluster's objects depend on. */
export interface ClusterObjectsConfig {
  /** The sidecar's image, unless the spec sets one. */
  readonly image: string;
  readonly replicas: number;
  /** By default, the disruption budget protects no pod. */
  readonly budget?: BudgetTerms;
  readonly existing?: V1StatefulSet | undefined;
  /** The last rendering whose pods have served. By default, the current spec is rendered. */
  readonly rendering?: Rendering | undefined;
  /** The ServiceAccounts of existing pods, which keep their rights until they are replaced. */
  readonly accounts?: readonly string[];
  /** The rendering that new pods get instead, while a canary is being created. */
  readonly canary?: Rendering | undefined;
  /** The ports of the primary's pod. */
  readonly served: ServedPorts;
  /** The operator may create ClusterRoleBindings. */
  readonly clusterWide: boolean;
}

/**
 * Builds the manifests of a cluster's ServiceAccount, RBAC objects, Services, disruption budget and
 * StatefulSet. They are in the order in which they are applied, so the pods come last.
 */
export function clusterObjects(
  cluster: MetaMasterCluster,
  config: ClusterObjectsConfig,
): readonly Manifest[] {
  const rendering = config.rendering ?? render(cluster, config.image);
  const { template } = config.canary ?? rendering;
  const accounts = [
    ...[rendering.template, template].map(({ spec }) => spec?.serviceAccountName ?? ""),
    ...(config.accounts ?? []),
  ];
  const annotations = renderedAnnotation(rendering);
  const set = statefulSet(cluster, { ...config, template, annotations });

  return [
    ...(cluster.spec.serviceAccount.name === undefined ? [serviceAccount(cluster)] : []),
    role(cluster),
    roleBinding(cluster, accounts),
    ...(config.clusterWide ? [clusterRoleBinding(cluster, accounts)] : []),
    headlessService(cluster, set.spec.serviceName ?? ""),
    primaryService(cluster, config.served),
    standbyService(cluster, config.served),
    disruptionBudget(cluster, config.budget ?? { minAvailable: 0, excluded: [] }),
    set,
  ].map((manifest) => withInheritedMetadata(cluster, manifest));
}

/**
 * Builds the pod template for the current spec, with its digests and the fields that it comes from.
 * `image` and `pullSecrets` are not part of the digest `inputs`, so a change of them replaces no
 * pod and waits for the next rollout.
 */
export function render(
  cluster: MetaMasterCluster,
  image: string,
  pullSecrets?: readonly string[],
): Rendering {
  const config = { image, restartedAt: restartedAt(cluster.metadata) };
  const template = podTemplate(withPullSecrets(cluster, pullSecrets), config);
  return {
    inputs: inputsDigestOf(cluster),
    template,
    revision: digestOf(template),
    source: sourceOf(cluster),
  };
}
