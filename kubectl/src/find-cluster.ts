import { GROUP, VERSION } from "../../api/src/group.ts";
import { PLURAL, type MetaMasterCluster } from "../../crds/src/index.ts";
import { Failure } from "./failure.ts";
import { ApiError, type KubeApi } from "./kube-api.ts";

/** Returns the API path of one MetaMasterCluster. */
export function clusterPath(namespace: string, name: string): string {
  return `${listPath(namespace)}/${name}`;
}

/** Returns the API path that lists the MetaMasterClusters of a namespace. */
function listPath(namespace: string): string {
  return `/apis/${GROUP}/${VERSION}/namespaces/${namespace}/${PLURAL}`;
}

/**
 * Fetches the named MetaMasterCluster, or the only one in the namespace if `name` is undefined. If
 * there is no match or more than one, throws a `Failure` that lists the existing clusters.
 */
export async function findCluster(
  api: KubeApi,
  name: string | undefined,
): Promise<MetaMasterCluster> {
  try {
    if (name !== undefined) return await api.get(clusterPath(api.namespace, name));
    const items = await api.list<MetaMasterCluster>(listPath(api.namespace));
    if (items.length === 1 && items[0] !== undefined) return items[0];
    if (items.length > 1) {
      const names = items.map(({ metadata }) => metadata.name);
      throw new Failure(
        `The namespace ${api.namespace} has ${items.length} clusters.`,
        `Name one of them: ${names.join(", ")}.`,
      );
    }
  } catch (error) {
    if (!(error instanceof ApiError) || error.status !== 404) throw error;
  }
  throw await explainNotFound(api, name);
}

/**
 * Builds the error for a cluster that was not found. It queries the API server to suggest clusters
 * in this or other namespaces, or to report that MetaMaster is not installed.
 */
async function explainNotFound(api: KubeApi, name: string | undefined): Promise<Failure> {
  const what = name === undefined ? "no cluster" : `no cluster ${name}`;
  const message = `There is ${what} in the namespace ${api.namespace}.`;

  const here = await fetchClusterNames(api, listPath(api.namespace));
  if (here === undefined) {
    return new Failure(
      "This Kubernetes cluster has no resource MetaMasterCluster.",
      "Install MetaMaster, or choose another cluster with --context.",
    );
  }
  if (here.length > 0) return new Failure(message, `These exist: ${here.join(", ")}.`);

  const elsewhere = await fetchClusterNames(api, `/apis/${GROUP}/${VERSION}/${PLURAL}`).catch(
    () => [],
  );
  return new Failure(
    message,
    elsewhere === undefined || elsewhere.length === 0
      ? "Choose another namespace with -n, or another Kubernetes cluster with --context."
      : `These exist: ${elsewhere.slice(0, 20).join(", ")}. Choose the namespace with -n.`,
  );
}

/**
 * Fetches the names of the clusters at an API path. If the path covers all namespaces, each name is
 * followed by its namespace. Returns undefined if the CustomResourceDefinition is not installed.
 */
async function fetchClusterNames(api: KubeApi, path: string): Promise<string[] | undefined> {
  try {
    const items = await api.list<MetaMasterCluster>(path);
    const isAll = !path.includes("/namespaces/");
    return items.map(({ metadata: { name, namespace } }) =>
      isAll ? `${name} (-n ${namespace ?? ""})` : name,
    );
  } catch (error) {
    if (error instanceof ApiError && error.status === 404) return undefined;
    throw error;
  }
}
