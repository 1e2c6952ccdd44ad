import type { Cluster } from "../cluster/cluster.ts";
import { MASTER_IMAGE } from "./images.ts";

const MOUNT_MS_MAX = 60_000;
/** A cluster must exclude this file, or it fills the standbys, too. */
export const FILLER_NAME = "filler";
const FILLER = `/small/volume/${FILLER_NAME}`;

interface VolumeOptions {
  readonly nodes: readonly string[];
  readonly mebibytes: number;
  /** The block device of each node. Default: the volumes are in memory. */
  readonly devices?: readonly string[];
}

/** A storage class with one small volume on each node that a test can fill. */
export class SmallVolumes {
  readonly storageClass: string;
  readonly #cluster: Cluster;
  readonly #nodes: readonly string[];

  private constructor(cluster: Cluster, name: string, nodes: readonly string[]) {
    this.#cluster = cluster;
    this.storageClass = name;
    this.#nodes = nodes;
  }

  static async create(
    cluster: Cluster,
    name: string,
    { nodes, mebibytes, devices }: VolumeOptions,
  ): Promise<SmallVolumes> {
    const volumes = new SmallVolumes(cluster, name, nodes);
    const mounters = nodes.map((node, index) =>
      mounter(name, node, devices?.[index] ?? `-t tmpfs -o size=${mebibytes}m,mode=0777 small`),
    );
    await cluster.kubectl(["apply", "-f", "-"], listOf(mounters));
    for (const node of nodes) {
      const ready = [
        "wait",
        "--for=condition=Ready",
        `pod/${podOn(name, node)}`,
        `--timeout=${MOUNT_MS_MAX}ms`,
      ];
      await cluster.kubectl(ready);
    }
    // A volume must be mounted before a claim can use it.
    await cluster.kubectl(
      ["apply", "-f", "-"],
      listOf([storageClass(name), ...nodes.map((node) => volumeOn(name, node, mebibytes))]),
    );
    return volumes;
  }

  /** Fills the volume completely. */
  async fill(node: string): Promise<void> {
    // dd fails when the volume is full.
    await this.#on(node, `dd if=/dev/zero of=${FILLER} bs=64k 2>/dev/null; [ -s ${FILLER} ]`);
  }

  async free(node: string): Promise<void> {
    await this.#on(node, `rm ${FILLER}`);
  }

  /** Call it after the pods that use the volumes are deleted. */
  async delete(): Promise<void> {
    const volumes = this.#nodes.map((node) => `pv/${podOn(this.storageClass, node)}`);
    await this.#cluster.kubectl([
      "delete",
      `storageclass/${this.storageClass}`,
      ...volumes,
      "--timeout=60s",
    ]);
    for (const node of this.#nodes) {
      await this.#on(node, "umount /small/volume");
      await this.#cluster.kubectl([
        "delete",
        "pod",
        podOn(this.storageClass, node),
        "--force",
        "--grace-period=0",
      ]);
    }
  }

  async #on(node: string, script: string): Promise<void> {
    await this.#cluster.kubectl([
      "exec",
      podOn(this.storageClass, node),
      "--",
      "/bin/sh",
      "-c",
      script,
    ]);
  }
}

function listOf(items: readonly object[]): string {
  return JSON.stringify({ apiVersion: "v1", kind: "List", items });
}

function podOn(name: string, node: string): string {
  return `${name}-${node}`;
}

/** Every node has its own /run. */
function folderOf(name: string): string {
  return `/run/${name}`;
}

/** A pod that mounts the volume on its node and keeps running to fill it. */
function mounter(name: string, node: string, source: string): object {
  const mount = `mkdir -p /small/volume && mount ${source} /small/volume`;
  const container = {
    name: "mount",
    image: MASTER_IMAGE,
    imagePullPolicy: "Never",
    command: ["/bin/sh", "-c", `${mount} && exec sleep 86400`],
    securityContext: { privileged: true, runAsUser: 0, runAsGroup: 0 },
    readinessProbe: {
      exec: { command: ["/bin/grep", "-q", " /small/volume ", "/proc/mounts"] },
      periodSeconds: 1,
    },
    volumeMounts: [{ name: "small", mountPath: "/small", mountPropagation: "Bidirectional" }],
  };
  const volumes = [
    { name: "small", hostPath: { path: folderOf(name), type: "DirectoryOrCreate" } },
  ];
  return {
    apiVersion: "v1",
    kind: "Pod",
    metadata: { name: podOn(name, node) },
    spec: { nodeName: node, restartPolicy: "Never", containers: [container], volumes },
  };
}

function storageClass(name: string): object {
  return {
    apiVersion: "storage.k8s.io/v1",
    kind: "StorageClass",
    metadata: { name },
    provisioner: "kubernetes.io/no-provisioner",
    volumeBindingMode: "WaitForFirstConsumer",
  };
}

function volumeOn(name: string, node: string, mebibytes: number): object {
  const here = { key: "kubernetes.io/hostname", operator: "In", values: [node] };
  return {
    apiVersion: "v1",
    kind: "PersistentVolume",
    metadata: { name: podOn(name, node) },
    spec: {
      capacity: { storage: `${mebibytes}Mi` },
      accessModes: ["ReadWriteOnce"],
      persistentVolumeReclaimPolicy: "Retain",
      storageClassName: name,
      local: { path: `${folderOf(name)}/volume` },
      nodeAffinity: { required: { nodeSelectorTerms: [{ matchExpressions: [here] }] } },
    },
  };
}
