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

/** The verbs of the Kubernetes API that the sidecar uses. */
export type KubeVerb = "get" | "watch" | "create" | "update" | "patch" | "delete";

/** Returns the URL path of a resource, such as `/api/v1/namespaces/meta/pods/db-0`. */
export function pathOf(of: KubeResource): string {
  const { group, version, resource, namespace, name } = of;
  const root = group === "" ? `/api/${version}` : `/apis/${group}/${version}`;
  const within = namespace === undefined ? "" : `/namespaces/${encodeURIComponent(namespace)}`;
  const which = name === undefined ? "" : `/${encodeURIComponent(name)}`;
  return `${root}${within}/${resource}${which}${suffixOf(of)}`;
}

/** Returns the end of the path for a subresource, such as "/status", or "" without one. */
function suffixOf({ subresource }: KubeResource): string {
  return subresource === undefined ? "" : `/${subresource}`;
}

/** Describes a resource for a message, such as `lease meta/primary`. */
export function nameOf({ resource, namespace, name }: KubeResource): string {
  if (name === undefined) {
    return namespace === undefined ? resource : `${resource} of namespace ${namespace}`;
  }
  const singular = resource.slice(0, -1);
  return namespace === undefined ? `${singular} ${name}` : `${singular} ${namespace}/${name}`;
}

/**
 * Describes the RBAC rule that a call needs, for the hint of an error. `create` also needs the verb
 * `update`, because `KubeClient.create` sends a PUT.
 */
export function rbacRuleOf(verb: KubeVerb, of: KubeResource): string {
  const { group, resource, namespace, name } = of;
  const names = name === undefined ? "" : `, resourceNames: ["${name}"]`;
  const verbs = verb === "create" ? '"create", "update"' : `"${verb}"`;
  const where = namespace === undefined ? "ClusterRole" : `Role in namespace ${namespace}`;
  return `a ${where} with {apiGroups: ["${group}"], resources: ["${resource}${suffixOf(of)}"], verbs: [${verbs}]${names}}`;
}
