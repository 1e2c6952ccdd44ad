import { GROUP, VERSION } from "../../api/src/group.ts";
import { PLURAL, type MetaMasterCluster } from "../../crds/src/index.ts";
import { Failure } from "./failure.ts";
import { ApiError, type KubeApi } from "./kube-api.ts";

export function clusterPath(namespace: string, name: string): string {
  return `${listPath(namespace)}/${name}`;
}

function listPath(namespace: string): string {
  return `/apis/${GROUP}/${VERSION}/namespaces/${namespace}/${PLURAL}`;
}

/** The named cluster, or the only one of the namespace. The error lists those that exist. */
export async function findCluster(
  api: KubeApi,
  name: string | undefined,
): Promise<MetaMasterCluster> {
  try {
    if (name !== undefined) return await api.get(clusterPath(api.namespace, name));
    const items = await api.list<MetaMasterCluster>(listPath(api.namespace));
    if (items.length === 1 && items[0] !== undefined) return items[0];
    if (items.length > 1)
      throw new Failure(
        `The namespace ${api.namespace} has ${items.length} clusters.`,
        `Name one of them: ${items.map(({ metadata }) => metadata.name).join(", ")}.`,
      );
  } catch (error) {
    if (!(error instanceof ApiError) || error.status !== 404) throw error;
  }
  throw await notFound(api, name);
}

async function notFound(api: KubeApi, name: string | undefined): Promise<Failure> {
  const what = name === undefined ? "no cluster" : `no cluster ${name}`;
  const message = `There is ${what} in the namespace ${api.namespace}.`;
  const here = await namesIn(api, listPath(api.namespace));
  if (here === undefined)
    return new Failure(
      "This Kubernetes cluster has no resource MetaMasterCluster.",
      "Install MetaMaster, or choose another cluster with --context.",
    );
  if (here.length > 0) return new Failure(message, `These exist: ${here.join(", ")}.`);
  const elsewhere = await namesIn(api, `/apis/${GROUP}/${VERSION}/${PLURAL}`).catch(() => []);
  return new Failure(
    message,
    elsewhere === undefined || elsewhere.length === 0
      ? "Choose another namespace with -n, or another Kubernetes cluster with --context."
      : `These exist: ${elsewhere.slice(0, 20).join(", ")}. Choose the namespace with -n.`,
  );
}

/** With the namespace unless the path has it; undefined: the API server doesn't know the resource. */
async function namesIn(api: KubeApi, path: string): Promise<string[] | undefined> {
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
