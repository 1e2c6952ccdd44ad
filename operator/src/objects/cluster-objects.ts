import type { V1Pod, V1StatefulSet } from "@kubernetes/client-node";
import type { MetaMasterCluster } from "../../../crds/src/index.ts";
import { digestOf } from "../base/digest.ts";
import type { Manifest } from "../base/object.ts";
import { disruptionBudgets } from "./disruption-budgets.ts";
import { inheriting } from "./live-metadata.ts";
import { clusterRoleBinding, role, roleBinding, serviceAccount } from "./rbac.ts";
import {
  inputsOf,
  renderedAnnotation,
  restartedAt,
  sourceOf,
  type Rendering,
} from "./rendering.ts";
import { headlessService, primaryService, standbyService } from "./services.ts";
import type { ServedPorts } from "./served-ports.ts";
import { podTemplate, statefulSet } from "./stateful-set.ts";
import { withPullSecrets } from "./user-pod.ts";

export interface ClusterObjectsConfig {
  /** The sidecar's image if the spec names none. */
  readonly image: string;
  readonly replicas: number;
  readonly pods?: readonly V1Pod[];
  /** The number of members that the disruption budgets don't wait for. */
  readonly stranded?: number;
  readonly existing?: V1StatefulSet | undefined;
  /** The last rendering that has served. Default: that of the spec. */
  readonly rendering?: Rendering | undefined;
  /** The ServiceAccounts of existing pods, which keep their rights until they are replaced. */
  readonly accounts?: readonly string[];
  /** What new pods get instead, while a canary is created. */
  readonly canary?: Rendering | undefined;
  /** The ports of the primary's pod. */
  readonly served: ServedPorts;
  /** The operator may create ClusterRoleBindings. */
  readonly clusterWide: boolean;
}

/** All objects of a cluster in the order in which they are applied: the pods come last. */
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
    standbyService(cluster),
    ...disruptionBudgets(cluster, config.replicas - (config.stranded ?? 0), config.pods ?? []),
    set,
  ].map((manifest) => inheriting(cluster, manifest));
}

/** Like the image, other `pullSecrets` replace no pod, and wait for the next rollout. */
export function render(
  cluster: MetaMasterCluster,
  image: string,
  pullSecrets?: readonly string[],
): Rendering {
  const config = { image, restartedAt: restartedAt(cluster.metadata) };
  const template = podTemplate(withPullSecrets(cluster, pullSecrets), config);
  return {
    inputs: inputsOf(cluster),
    template,
    revision: digestOf(template),
    source: sourceOf(cluster),
  };
}
