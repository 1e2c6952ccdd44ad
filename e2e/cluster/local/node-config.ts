import { join } from "node:path";
import { ALL_TESTS } from "../../tools/all-tests.ts";
import type { Addresses } from "./control-plane.ts";

/** CI has no time for these two defaults. All other timers are Kubernetes' own. */
const SHORTER_WAITS = {
  // Pods get a changed Secret after this time. The default is one minute.
  syncFrequency: "15s",
  // The default is five minutes, and tests that crash a container would wait that long.
  featureGates: { KubeletCrashLoopBackOffMax: true },
  crashLoopBackOff: { maxContainerRestartPeriod: "20s" },
};

export interface NodeFiles {
  readonly index: number;
  /** The folder of the node. */
  readonly folder: string;
  readonly ca: string;
  readonly proxyKubeconfig: string;
  /** An empty file, so that pods don't use the resolver of this machine. */
  readonly resolvConf: string;
  /** The name of the node's cgroup. */
  readonly cgroup: string;
}

/** Returns the configuration files of a node by their path below its folder. */
export function nodeConfigFiles(addresses: Addresses, node: NodeFiles): Record<string, string> {
  return {
    "containerd.toml": containerd(node),
    "cni/kube.conflist": JSON.stringify(cni(addresses, node)),
    "kubelet.json": JSON.stringify(kubelet(addresses, node)),
    "proxy.json": JSON.stringify(proxy(addresses, node)),
  };
}

function containerd(node: NodeFiles): string {
  const unused = ["aufs", "btrfs", "devmapper", "zfs"].map(
    (name) => `"io.containerd.snapshotter.v1.${name}"`,
  );
  return `version = 2
disabled_plugins = [${unused.join(", ")}]
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "kube.local/pause:1"
  restrict_oom_score_adj = true # works without CAP_SYS_RESOURCE
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "/usr/lib/cni"
    conf_dir = "${join(node.folder, "cni")}"
`;
}

function cni(addresses: Addresses, node: NodeFiles): object {
  const ranges = [[{ subnet: addresses.podsOf(node.index) }]];
  const ipam = { type: "host-local", ranges, routes: [{ dst: "0.0.0.0/0" }] };
  return {
    cniVersion: "0.4.0",
    name: "kube",
    plugins: [
      { type: "bridge", bridge: "cni0", isGateway: true, hairpinMode: true, ipam },
      { type: "portmap", capabilities: { portMappings: true } },
    ],
  };
}

function kubelet(addresses: Addresses, node: NodeFiles): object {
  return {
    apiVersion: "kubelet.config.k8s.io/v1beta1",
    kind: "KubeletConfiguration",
    address: addresses.node(node.index),
    authentication: {
      anonymous: { enabled: false },
      webhook: { enabled: true },
      x509: { clientCAFile: node.ca },
    },
    authorization: { mode: "Webhook" },
    cgroupDriver: "cgroupfs",
    cgroupRoot: `/${node.cgroup}`,
    clusterDNS: [addresses.host],
    clusterDomain: "cluster.local",
    containerRuntimeEndpoint: "unix:///run/containerd/containerd.sock",
    evictionHard: {
      "memory.available": "100Mi",
      "nodefs.available": "1%",
      "imagefs.available": "1%",
      "nodefs.inodesFree": "1%",
    },
    // Since Kubernetes 1.35, the kubelet otherwise refuses to start on cgroup v1.
    failCgroupV1: false,
    failSwapOn: false,
    // Deleted images could not be pulled again.
    imageGCHighThresholdPercent: 100,
    resolvConf: node.resolvConf,
    ...(ALL_TESTS ? {} : SHORTER_WAITS),
  };
}

function proxy(addresses: Addresses, node: NodeFiles): object {
  return {
    apiVersion: "kubeproxy.config.k8s.io/v1alpha1",
    kind: "KubeProxyConfiguration",
    mode: "nftables",
    clusterCIDR: addresses.pods,
    clientConnection: { kubeconfig: node.proxyKubeconfig },
    // The limit applies to the whole machine, so it must not change.
    conntrack: { maxPerCore: 0 },
  };
}
