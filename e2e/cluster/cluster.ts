import type { ApiReader } from "./api-reader.ts";

/** A Kubernetes cluster whose nodes can fail. Every method has a timeout. */
export interface Cluster {
  /** The kubeconfig file of an administrator. Available after `up`, like the next two. */
  readonly kubeconfig: string;
  /** Use it instead of `kubectl` for polling. */
  readonly api: ApiReader;
  /** Pods reach servers of the test process at this address of the machine. */
  readonly hostAddress: string;
  /** A killed API server keeps its address and its data. */
  readonly apiServer: { crash(): Promise<void>; boot(): Promise<void> };

  /** Installs what the cluster needs. Takes minutes the first time. */
  build(): Promise<void>;
  /** Starts the cluster and waits until its nodes and DNS are ready. */
  up(nodes: number): Promise<void>;
  /** Loads a `docker save` archive on every node. Pods need `imagePullPolicy: Never`. */
  load(tar: string): Promise<void>;
  /** `index` starts at 1. */
  node(index: number): ClusterNode;
  /** Suspends all processes of a pod until `thaw`. */
  freezePod(namespace: string, name: string): Promise<FrozenPod>;
  /** Runs kubectl as an administrator. Returns its standard output and throws if it fails. */
  kubectl(args: readonly string[], stdin?: string): Promise<string>;
  helm(args: readonly string[]): Promise<string>;
  /** Saves logs, events and objects in a folder. Never throws; `problems.txt` lists the errors. */
  collect(folder: string): Promise<void>;
  /** Removes the cluster. This also happens when this process dies. */
  down(): Promise<void>;
}

export interface FrozenPod {
  thaw(): Promise<void>;
}

/**
 * What a node and its pods can be disconnected from. `host` stands for servers of the test, and
 * `members` for the port of the successor's connection. With `pods`, only the pod network fails.
 * With `pods=ADDRESS`, it fails only for that pod.
 */
export type Peer =
  | "everything"
  | "api-server"
  | "dns"
  | "host"
  | "members"
  | "pods"
  | `pods=${string}`;

export interface ClusterNode {
  /** The name of the Node object. */
  readonly name: string;
  /** Kills all processes, including the pods. The disk remains. */
  crash(): Promise<void>;
  boot(): Promise<void>;
  /** Suspends all processes, including the pods, until `thaw`. */
  freeze(): Promise<void>;
  thaw(): Promise<void>;
  /** Suspends only the kubelet until `startKubelet`. Containers keep running. */
  stopKubelet(): Promise<void>;
  startKubelet(): Promise<void>;
  /** Suspends only kube-proxy until `startKubeProxy`. The node keeps its routes to Services. */
  stopKubeProxy(): Promise<void>;
  startKubeProxy(): Promise<void>;
  /** Makes an image unknown to new containers on this node. */
  removeImage(image: string): Promise<void>;
  /** Drops all packets from and to this peer until `reconnect`. Processes keep running. */
  disconnect(from?: Peer): Promise<void>;
  reconnect(): Promise<void>;
}

/** Returns the UID and the node of the pod that has this name now. */
export async function podOf(
  cluster: Cluster,
  namespace: string,
  name: string,
): Promise<{ readonly uid: string; readonly node: string }> {
  const path = "jsonpath={.metadata.uid} {.spec.nodeName}";
  const [uid = "", node = ""] = (
    await cluster.kubectl(["get", "pod", "-n", namespace, name, "-o", path])
  ).split(" ");
  if (uid === "" || node === "") throw new Error(`The pod ${namespace}/${name} is not scheduled`);
  return { uid, node };
}

export function nodeNamed(cluster: Cluster, name: string): ClusterNode {
  // cluster.node() throws after the last node.
  for (let index = 1; ; index++) if (cluster.node(index).name === name) return cluster.node(index);
}

/** Disconnects a node from these peers while `body` runs. */
export async function whileDisconnected(
  node: ClusterNode,
  peers: readonly Peer[],
  body: () => Promise<void>,
): Promise<void> {
  try {
    for (const peer of peers) await node.disconnect(peer);
    await body();
  } finally {
    await node.reconnect();
  }
}

/** Returns the condition `Ready` of a node: `True`, `False`, or `Unknown` without a heartbeat. */
export async function nodeReady(cluster: Cluster, { name }: ClusterNode): Promise<string> {
  const { status } = (await cluster.api.get("node", name)) as {
    status?: { conditions?: { readonly type: string; readonly status: string }[] };
  };
  return status?.conditions?.find(({ type }) => type === "Ready")?.status ?? "";
}
