/** Identifies an object or a collection in the Kubernetes API. */
export interface KubeResource {
  /** "" for the core group. */
  readonly group: string;
  readonly version: string;
  /** The plural, e.g. `leases`. */
  readonly resource: string;
  /** Undefined for cluster-scoped resources. */
  readonly namespace?: string;
  /** Undefined for the collection. */
  readonly name?: string;
  readonly subresource?: "status";
}

export type KubeVerb = "get" | "watch" | "create" | "update" | "patch" | "delete";

export function pathOf(of: KubeResource): string {
  const { group, version, resource, namespace, name } = of;
  const root = group === "" ? `/api/${version}` : `/apis/${group}/${version}`;
  const within = namespace === undefined ? "" : `/namespaces/${encodeURIComponent(namespace)}`;
  const which = name === undefined ? "" : `/${encodeURIComponent(name)}`;
  return `${root}${within}/${resource}${which}${suffixOf(of)}`;
}

function suffixOf({ subresource }: KubeResource): string {
  return subresource === undefined ? "" : `/${subresource}`;
}

/** `lease meta/primary` */
export function nameOf({ resource, namespace, name }: KubeResource): string {
  if (name === undefined)
    return namespace === undefined ? resource : `${resource} of namespace ${namespace}`;
  return `${resource.slice(0, -1)} ${namespace === undefined ? "" : `${namespace}/`}${name}`;
}

/** The RBAC rule that a call needs. A Lease is created by an update. */
export function ruleOf(verb: KubeVerb, of: KubeResource): string {
  const { group, resource, namespace, name } = of;
  const names = name === undefined ? "" : `, resourceNames: ["${name}"]`;
  const verbs = verb === "create" ? '"create", "update"' : `"${verb}"`;
  const where = namespace === undefined ? "ClusterRole" : `Role in namespace ${namespace}`;
  return `a ${where} with {apiGroups: ["${group}"], resources: ["${resource}${suffixOf(of)}"], verbs: [${verbs}]${names}}`;
}
