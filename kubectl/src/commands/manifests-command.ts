/**
 * `manifests` prints what replaces the old manifests of an adopted StatefulSet in Git. `adopt`
 * can't print that: its file is applied while the old master serves, and a Service in its new form
 * would lead to no pod then.
 */
import type { V1NetworkPolicy, V1ObjectMeta, V1Service } from "@kubernetes/client-node";
import {
  CLUSTER_LABEL,
  COMMAND_LABEL,
  PREFLIGHT_ANNOTATION,
  RESTARTED_ANNOTATION,
} from "../../../api/src/labels.ts";
import { KIND, type MetaMasterCluster } from "../../../crds/src/index.ts";
import { nameOf, type KubeObject } from "../../../operator/src/base/object.ts";
import { unfinishedCommand } from "../../../operator/src/controller/conditions/unfinished-command.ts";
import {
  clientServicesOf,
  selects,
} from "../../../operator/src/controller/conditions/user-services.ts";
import { hasLabels } from "../../../operator/src/controller/placement/node-filter.ts";
import { aliasesByService, isHeadless } from "../../../operator/src/objects/aliases.ts";
import {
  APPLY_SET_LABEL,
  findNeeded,
  indirectNeeds,
  LAST_APPLIED_ANNOTATION,
  textOf,
  type Needed,
} from "../adoption/needed-objects.ts";
import { Objects } from "../adoption/objects.ts";
import { printManifests } from "../adoption/print-manifests.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";
import { Failure } from "../failure.ts";
import { findCluster } from "../find-cluster.ts";

/** The kinds that are printed. Others hold secret values, are bound to a volume, or are shared. */
const PRINTED: ReadonlySet<string> = new Set([
  "Service",
  "NetworkPolicy",
  "ConfigMap",
  "ServiceAccount",
  "Role",
  "RoleBinding",
]);

/** The labels and annotations that tools maintain, and that so don't belong into a manifest. */
const BOOKKEEPING: ReadonlySet<string> = new Set([
  LAST_APPLIED_ANNOTATION,
  APPLY_SET_LABEL,
  PREFLIGHT_ANNOTATION,
  RESTARTED_ANNOTATION,
  "argocd.argoproj.io/tracking-id",
  "kustomize.toolkit.fluxcd.io/name",
  "kustomize.toolkit.fluxcd.io/namespace",
  "meta.helm.sh/release-name",
  "meta.helm.sh/release-namespace",
]);

/**
 * Prints the resource `name` and the user's objects that it needs, as they are now. It only names
 * those that it must not print, such as Secrets. Returns the exit code 0, or throws a `Failure` if
 * the objects don't have their final form, or a Service is missing.
 */
export async function manifestsCommand(context: CommandContext, name: string): Promise<number> {
  const objects = new Objects(await context.api());
  const cluster = await findCluster(objects.api, name);
  const command = unfinishedCommand(cluster) ?? (cluster.status?.preflight && "cutover");
  if (command !== undefined) {
    throw new Failure(
      `The objects of ${name} don't have their final form, because \`${command}\` has not finished.`,
      `See: kubectl metamaster status ${name} ${objects.api.flags}`,
    );
  }

  const services = await findServices(objects, cluster);
  const policies = await findPolicies(objects, cluster);
  const needed = await findNeeded(objects, { services, policies }, cluster.spec);
  const printed = needed.filter(isPrinted);
  const omitted = [
    ...needed.filter((each) => !isPrinted(each)),
    ...indirectNeeds(needed, cluster.spec, objects.namespace),
  ];

  // A switchover is a request, which must not be repeated whenever the file is applied.
  const { switchover: _switchover, ...spec } = cluster.spec;
  const items = [
    ...printed.map(({ kind, live = {} }) => manifestOf(kind, live)),
    manifestOf(KIND, { ...cluster, spec } as KubeObject),
  ];
  const keep = `${name} also needs these objects, which are not in this file. Keep the manifests that you have for them: ${omitted.map(textOf).join(", ")}`;
  printManifests(context, items, [keep]);
  context.printNote(
    `note: ${keep}\nThe file has no Secret. Before you commit it, check that its ConfigMaps and variables hold no password.`,
  );
  return exitCodes.ok;
}

/** Fetches the user's Services that lead to the members. Throws a `Failure` if one is missing. */
async function findServices(objects: Objects, cluster: MetaMasterCluster): Promise<V1Service[]> {
  const all = await objects.list("Service");
  const names = [...clientServicesOf(cluster), ...aliasesByService(cluster.spec).keys()];
  const missing = names.find((name) => !all.map(nameOf).includes(name));
  if (missing !== undefined) {
    throw new Failure(
      `The Service ${missing} is missing, so the file would be incomplete.`,
      `See: kubectl metamaster status ${cluster.metadata.name} ${objects.api.flags}`,
    );
  }
  const member = { metadata: { labels: memberLabels(cluster) } };
  return all.filter((each) => names.includes(nameOf(each)) || selects(each, member));
}

/** Fetches the NetworkPolicies that apply to the members or to their Jobs. */
async function findPolicies(
  objects: Objects,
  cluster: MetaMasterCluster,
): Promise<V1NetworkPolicy[]> {
  const pods = [memberLabels(cluster), { [COMMAND_LABEL]: cluster.metadata.name }];
  return (await objects.list("NetworkPolicy")).filter(({ spec }) =>
    pods.some((labels) => hasLabels(spec?.podSelector ?? {}, labels)),
  );
}

function memberLabels({ metadata, spec }: MetaMasterCluster): Record<string, string> {
  return { ...spec.template.metadata?.labels, [CLUSTER_LABEL]: metadata.name };
}

/** Whether an object belongs into the file. One with an owner is maintained by a controller. */
function isPrinted({ kind, live }: Needed): boolean {
  return PRINTED.has(kind) && live !== undefined && live.metadata?.ownerReferences === undefined;
}

/** Returns an object without the fields that Kubernetes or a tool has filled in. */
function manifestOf(kind: string, live: KubeObject): object {
  const { metadata = {}, status: _status, secrets: _tokens, ...content } = Object(live);
  const { name, namespace, labels, annotations }: V1ObjectMeta = metadata;
  const own = { name, namespace, labels: ownKeys(labels), annotations: ownKeys(annotations) };
  const manifest = { apiVersion: live.apiVersion, kind, metadata: own, ...content };
  if (kind !== "Service") return manifest;

  const service: V1Service = content;
  const { clusterIP: _ip, clusterIPs: _ips, ...spec } = service.spec ?? {};
  return { ...manifest, spec: isHeadless(service) ? { clusterIP: "None", ...spec } : spec };
}

function ownKeys(values: Record<string, string> = {}): Record<string, string> | undefined {
  const entries = Object.entries(values).filter(([key]) => !BOOKKEEPING.has(key));
  return entries.length === 0 ? undefined : Object.fromEntries(entries);
}
