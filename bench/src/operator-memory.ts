import { execFile, spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer, type Server } from "node:http";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { parse } from "yaml";
import { customResourceDefinition } from "../../crds/src/crd.ts";
import { HTTP_PORT } from "../../crds/src/index.ts";
import { startApiServer, type ApiServer } from "../../e2e/cluster/api-server.ts";
import { untilEstablished } from "../../e2e/cluster/established.ts";
import { PRODUCT_CONFIG } from "../../e2e/scenarios/images.ts";
import { freePort } from "../../e2e/tools/free-port.ts";
import { until } from "../../e2e/tools/wait.ts";
import { residentBytes } from "./bench-member.ts";
import { ObjectWriter, type KubernetesObject } from "./kubernetes-objects.ts";
import { median, type Row } from "./rows.ts";

const run = promisify(execFile);
const MEMBERS = 3;
const NAMESPACE = "/namespaces/default";
const PODS = `/api/v1${NAMESPACE}/pods`;
const CLAIMS = `/api/v1${NAMESPACE}/persistentvolumeclaims`;
const RESOURCES = `/apis/metamaster.io/v1alpha1${NAMESPACE}/metamasterclusters`;
const SETS = `/apis/apps/v1${NAMESPACE}/statefulsets`;
const GOAL_BYTES = 200e6;

const REVISION = "revision-1";

/** A node as a cloud provider creates it, with 50 images. */
function nodeOf(index: number): object {
  const images = Array.from({ length: 50 }, (_, image) => ({
    names: [`registry.example.com/team/image-${image}@sha256:${"ab".repeat(32)}`],
    sizeBytes: 123_456_789,
  }));
  const labels = Array.from({ length: 25 }, (_, label) => [`example.com/label-${label}`, "value"]);
  const conditions = [{ type: "Ready", status: "True", reason: "KubeletReady" }];
  return {
    metadata: { name: `node-${index}`, labels: Object.fromEntries(labels) },
    status: { images, conditions },
  };
}

/** The sidecars of all clusters: one address for all first members, one for all second ones. */
async function startSidecars(): Promise<readonly Server[]> {
  const servers = Array.from({ length: MEMBERS }, (_, ordinal) =>
    createServer((_request, response) =>
      response.end(
        JSON.stringify({
          role: ordinal === 0 ? "Primary" : "Standby",
          reason: "benchmark",
          epoch: 1,
          since: "2026-01-01T00:00:00.000Z",
          position: { slot: 9 },
          ...(ordinal === 0 ? { ship: { durableLagSeconds: 0, lastCheckpointSlot: 9 } } : {}),
        }),
      ),
    ).listen(HTTP_PORT, addressOf(ordinal)),
  );
  await Promise.all(servers.map((server) => once(server, "listening")));
  return servers;
}

function addressOf(ordinal: number): string {
  return `127.0.0.${ordinal + 1}`;
}

/** Creates what the controller of StatefulSets and the kubelets would create. */
async function createMembers(
  writer: ObjectWriter,
  sets: readonly KubernetesObject[],
): Promise<void> {
  const members = sets.flatMap((set) =>
    Array.from({ length: MEMBERS }, (_, ordinal) => ({ set, ordinal })),
  );
  const memberAt = (index: number): { set: KubernetesObject; ordinal: number; name: string } => {
    const member = members[index];
    if (member === undefined) throw new Error(`There is no member ${index}`);
    return { ...member, name: `${member.set.metadata.name}-${member.ordinal}` };
  };
  await writer.sendAll("POST", members.length, (index) => {
    const { set, name } = memberAt(index);
    const [claim] = set.spec["volumeClaimTemplates"] as readonly KubernetesObject[];
    const { matchLabels } = set.spec["selector"] as { matchLabels: object };
    const metadata = { name: `${claim?.metadata.name ?? ""}-${name}`, labels: matchLabels };
    return [CLAIMS, { metadata, spec: claim?.spec }];
  });
  await writer.sendAll("POST", members.length, (index) => {
    const { set, name } = memberAt(index);
    const { metadata, spec } = set.spec["template"] as KubernetesObject;
    const claims = (set.spec["volumeClaimTemplates"] as readonly KubernetesObject[]).map(
      (claim) => ({
        name: claim.metadata.name,
        persistentVolumeClaim: { claimName: `${claim.metadata.name}-${name}` },
      }),
    );
    const volumes = [...((spec["volumes"] as object[] | undefined) ?? []), ...claims];
    const labels = { ...metadata.labels, "controller-revision-hash": REVISION };
    const pod = { ...spec, volumes, nodeName: `node-${index}` };
    return [PODS, { metadata: { ...metadata, name, labels }, spec: pod }];
  });
  await writer.sendAll("PATCH", members.length, (index) => {
    const { set, ordinal, name } = memberAt(index);
    const { containers } = (set.spec["template"] as { spec: { containers: KubernetesObject[] } })
      .spec;
    const address = addressOf(ordinal);
    const status = {
      phase: "Running",
      podIP: address,
      podIPs: [{ ip: address }],
      conditions: [{ type: "Ready", status: "True" }],
      containerStatuses: containers.map((container) => ({
        name: Reflect.get(container, "name"),
        image: Reflect.get(container, "image"),
        imageID: `registry.example.com/image@sha256:${"ab".repeat(32)}`,
        containerID: `containerd://${"ab".repeat(32)}`,
        ready: true,
        restartCount: 0,
        state: { running: { startedAt: "2026-01-01T00:00:00Z" } },
      })),
    };
    return [`${PODS}/${name}/status`, { status }];
  });
  await writer.sendAll("PATCH", sets.length, (index) => {
    const { name, generation } = sets[index]?.metadata ?? { name: "" };
    const status = { observedGeneration: generation, updateRevision: REVISION, replicas: MEMBERS };
    return [`${SETS}/${name}/status`, { status }];
  });
}

/** The operator with the flags, the memory limit and the environment that it has in a pod. */
function startOperator(server: ApiServer, program: string, httpPort: number): ChildProcess {
  const deployment = readFileSync("install.yaml", "utf8")
    .split(/^---$/m)
    .find((document) => document.includes("\nkind: Deployment\n"));
  const { spec } = parse(deployment ?? "") as {
    spec: { template: { spec: { containers: { command: string[]; resources: Limits }[] } } };
  };
  const [container] = spec.template.spec.containers;
  const limitMib = Number.parseInt(container?.resources.limits.memory ?? "", 10);
  const flags = (container?.command.slice(1, -1) ?? []).map((flag) =>
    flag.replace(
      /^--max-old-space-size-percentage=(\d+)$/,
      (_, percent) => `--max-old-space-size=${Math.round((limitMib * Number(percent)) / 100)}`,
    ),
  );
  return spawn(process.execPath, [...flags, program], {
    env: {
      ...Object.fromEntries(PRODUCT_CONFIG.Env.map((each) => each.split("=") as [string, string])),
      PATH: process.env["PATH"],
      KUBECONFIG: server.kubeconfig,
      METAMASTER_IMAGE: "metamaster:benchmark",
      HTTP_PORT: String(httpPort),
      LOG_LEVEL: "error",
    },
    stdio: ["ignore", "ignore", "inherit"],
  });
}

interface Limits {
  readonly limits: { readonly memory: string };
}

/** Creates the nodes and resources, and the members once the operator has created their sets. */
async function populate(
  server: ApiServer,
  start: () => ChildProcess,
  { nodes, clusters }: { readonly nodes: number; readonly clusters: number },
): Promise<void> {
  await server.kubectl(["create", "-f", "-"], JSON.stringify(customResourceDefinition()));
  await untilEstablished(server, "metamasterclusters.metamaster.io");
  const writer = new ObjectWriter(server);
  await writer.sendAll("POST", nodes, (index) => ["/api/v1/nodes", nodeOf(index)]);
  const { apiVersion, kind, spec } = parse(readFileSync("examples/quickstart.yaml", "utf8")) as {
    apiVersion: string;
    kind: string;
    spec: { bucket: object };
  };
  await writer.sendAll("POST", clusters, (index) => {
    const bucket = { ...spec.bucket, url: `s3://my-bucket/${index}` };
    return [
      RESOURCES,
      { apiVersion, kind, metadata: { name: `meta-${index}` }, spec: { ...spec, bucket } },
    ];
  });
  const operator = start();
  try {
    const sets = await until(
      "the operator has created all StatefulSets",
      async () => {
        const found = await server.api.list("statefulset");
        return found.length === clusters && found;
      },
      { timeoutMs: 600_000, intervalMs: 3000 },
    );
    await createMembers(writer, sets as unknown as readonly KubernetesObject[]);
  } finally {
    writer.close();
    operator.kill();
    await once(operator, "exit");
  }
}

/** The resident memory of an operator that has just started and reconciles everything. */
export async function operatorMemory(
  root: string,
  nodes: number,
  clusters: number,
  seconds: number,
): Promise<Row[]> {
  const image = join(root, "image");
  await run(process.execPath, ["scripts/app-tree.js", image, "operator"]);
  const program = join(image, "app/dist/operator/src/main.js");
  const sidecars = await startSidecars();
  const server = await startApiServer();
  try {
    const httpPort = await freePort();
    const start = (): ChildProcess => startOperator(server, program, httpPort);
    await populate(server, start, { nodes, clusters });
    const operator = start();
    const residents: number[] = [];
    for (let second = 0; second < seconds; second++) {
      await sleep(1000);
      residents.push(residentBytes(operator.pid ?? 0));
    }
    operator.kill();
    await once(operator, "exit");
    const most = Math.max(...residents);
    return [
      {
        what: `memory of the operator, ${nodes} nodes and ${clusters} resources with ${MEMBERS} members`,
        against: "-",
        measured: `at most ${(most / 1e6).toFixed(0)} MB (median ${(median(residents) / 1e6).toFixed(0)} MB)`,
        bound: "<= 200 MB",
        holds: most <= GOAL_BYTES,
        figures: { residents },
      },
    ];
  } finally {
    await server.stop();
    for (const sidecar of sidecars) sidecar.close();
  }
}
