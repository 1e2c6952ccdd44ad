import { execFile } from "node:child_process";
import { mkdir, mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { promisify } from "node:util";
import { afterAll, expect } from "@jest/globals";
import { nodeNamed, podOf } from "../../cluster/cluster.ts";
import { writeImages } from "../../cluster/image.ts";
import { fencesOf, filesOf, textOf } from "../../docs/documents.ts";
import { accessKey, secretKey } from "../../servers/server.ts";
import { newBucket } from "../../servers/stores.ts";
import { ALL_TESTS } from "../../tools/all-tests.ts";
import { eventually } from "../../tools/wait.ts";
import { IMAGE } from "../images.ts";
import { recordMeasurement } from "../measurements.ts";
import { MetaCluster } from "../meta-cluster.ts";
import { writeKubeTools } from "../quick-start-scripts.ts";
import { setUpTestBed, type TestBed } from "../test-bed.ts";
import { kvrocks, mariadb, type PlainServer } from "./plain-servers.ts";

// Runs the tutorial's text, while a client that knows only the user's Service writes.

const [install = "", start = "", adopt = "", steps = "", wait = "", back = "", ...rest] = fencesOf(
  "docs/guides/from-a-statefulset.md",
).map(({ text }) => text);
const cleanup = /kubectl delete pvc.*/.exec(back)?.[0] ?? "false";
let bed: TestBed;
let folder: string;

const scenario = setUpTestBed(3, async (testBed) => {
  expect(rest).toEqual([]);
  bed = testBed;
  folder = await mkdtemp(join(tmpdir(), "metamaster-adopt-"));
  await writeKubeTools(folder);
  await mkdir(join(folder, "examples"));
  await bed.cluster.helm(["package", "charts/metamaster", "-d", folder]);
  const image = `image.repository=${IMAGE.replace(":", ",image.tag=")}`;
  await shell(install.replace("-chart", "").replace("--wait", `--wait --set ${image}`));
});
afterAll(() => rm(folder, { recursive: true, force: true }));

async function shell(text: string): Promise<{ stdout: string; stderr: string }> {
  const env = {
    PATH: [folder, resolve("dist/bin"), process.env["PATH"]].join(":"),
    HOME: folder,
    KUBECONFIG: bed.cluster.kubeconfig,
    AWS_ACCESS_KEY_ID: accessKey,
    AWS_SECRET_ACCESS_KEY: secretKey,
  };
  // The kubectl of the tests finds no plugins.
  const script = text.replaceAll("kubectl metamaster", "kubectl-metamaster");
  const options = { cwd: folder, env, timeout: 240_000 };
  return await promisify(execFile)("sh", ["-ec", script], options).catch((error: Error) => {
    throw new Error(`${error.message}${Reflect.get(error, "stdout")}`);
  });
}

/** Starts the StatefulSet, and its client on another node. Returns the server's node. */
async function startPlain(server: PlainServer): Promise<string> {
  const { cluster } = bed;
  const { name, createSchema, write } = server;
  const image = await server.buildImage(join(folder, name));
  await writeImages([image], join(folder, `${name}.tar`));
  await cluster.load(join(folder, `${name}.tar`));
  for (const manifest of filesOf("examples/kvrocks-*.yaml")) {
    await writeFile(join(folder, server.edit(manifest)), server.edit(textOf(manifest)));
  }
  await shell(server.edit(start));
  const { node } = await podOf(cluster, "default", `${name}-0`);
  const loop = `until ${createSchema} >&2; do sleep 1; done
    for key in $(seq 10000); do ${write} && echo row $key $(cat /proc/uptime); sleep 0.2; done`;
  const client = {
    name: "client",
    image: image.names[0],
    command: ["sh", "-c", loop],
    resources: { requests: { cpu: "200m" } },
  };
  const nodeName = cluster.node(cluster.node(1).name === node ? 2 : 1).name;
  const spec = { nodeName, terminationGracePeriodSeconds: 0, containers: [client] };
  const pod = { apiVersion: "v1", kind: "Pod", metadata: { name: `${name}-client` }, spec };
  await cluster.kubectl(["create", "-f", "-"], JSON.stringify(pod));
  await eventually("the client writes", async () => (await rowsOf(server)).length > 10);
  return node;
}

async function rowsOf({ name }: PlainServer): Promise<{ key: string; seconds: number }[]> {
  const lines = await bed.cluster.kubectl(["logs", `${name}-client`]);
  const rows = [...lines.matchAll(/^row (\d+) (\S+) /gm)];
  return rows.map(([, key = "", seconds]) => ({ key, seconds: Number(seconds) }));
}

/** Checks that the client writes again after a step and has lost no row. Records its pause. */
async function served(server: PlainServer, step: string, body: () => Promise<unknown>) {
  const from = (await rowsOf(server)).length - 1;
  const startedMs = performance.now();
  await body();
  const seconds = Math.round((performance.now() - startedMs) / 1000);
  const { length } = await rowsOf(server);
  // A Service that also leads to standbys would fail two writes of three.
  const rows = await eventually("20 writes in a row succeed", async () => {
    const all = await rowsOf(server);
    const isInARow = Number(all.at(-1)?.key) - Number(all.at(-21)?.key) === 20;
    return isInARow && all.length > length + 20 ? all : undefined;
  });
  const read = ["exec", `${server.name}-client`, "--", "sh", "-c", server.readKeys];
  const found = new Set((await bed.cluster.kubectl(read)).split("\n"));
  expect(rows.filter(({ key }) => !found.has(key))).toEqual([]);
  const gaps = rows.slice(from + 1).map((row, at) => row.seconds - rows[from + at]!.seconds);
  const pauseSeconds = Number(Math.max(...gaps).toFixed(1));
  await recordMeasurement(`${server.name}: ${step}`, { seconds, pauseSeconds, rows: rows.length });
}

/** The old prefix lacks the rows since the way back. The remedy is that of the tutorial. */
async function adoptAgain(server: PlainServer, meta: MetaCluster): Promise<void> {
  const { name, bucket } = meta;
  await shell(server.edit(steps));
  await meta.untilCondition("Degraded", "True MemberHalted", /Use another prefix/);
  expect([...(await meta.pods()).keys()]).toEqual([`${name}-0`]);
  await shell(`kubectl delete mmc/${name}
    ${server.edit(cleanup)} --ignore-not-found
    sed 's|${bucket.url}|&-new|' ${name}-cluster.yaml | kubectl apply -f -`);
  await meta.untilCondition("Degraded", "True MemberHalted");
  await shell(
    `kubectl exec ${name}-0 -c metamaster -- metamaster resume --reason ForeignDatabase\n${server.edit(wait)}`,
  );
}

async function followTutorial(server: PlainServer): Promise<void> {
  const { cluster, store } = bed;
  const { name } = server;
  const node = nodeNamed(cluster, await startPlain(server));
  const bucket = await newBucket(store);
  const meta = await MetaCluster.create(cluster, store, name, { bucket });
  const identity = `kubectl get svc/${name} pvc/storage-${name}-0 -o jsonpath='{..uid} {..clusterIP}'`;
  const before = await shell(identity);
  await served(server, "adoption", async () => {
    const own = `${bucket.url} --region us-east-1 --endpoint ${bucket.endpoint}`;
    const { stderr } = await shell(server.edit(adopt).replace(/s3:.*eu-central-1/, own));
    for (const line of server.edit(steps).split("\n")) expect(stderr).toContain(line);
    await shell(/metamaster probe.*/.exec(stderr)?.[0] ?? "false");
    expect(stderr.includes("warning")).toBe(server !== kvrocks);
    await shell(server.edit(`${steps}\n${wait}`));
  });
  await expect(shell(server.edit(start))).rejects.toThrow(/would (bypass|also lead to standbys)/);
  await meta.untilCondition("AcknowledgedWritesDurable", "True AsExpected");
  await meta.untilSuccessor();
  expect(await meta.untilStable(3)).toBe(`${name}-0`);
  await served(server, "lost node", () => node.crash());
  await node.boot();
  expect(await meta.untilStable(3)).not.toBe(`${name}-0`);
  // MariaDB's user forgets the volumes of the standbys.
  const wayBack = server === mariadb ? back.replace(cleanup, "true") : back;
  await served(server, "way back", () => shell(server.edit(wayBack)));
  if (ALL_TESTS) await served(server, "second adoption", () => adoptAgain(server, meta));
  expect(await shell(identity)).toEqual(before);
  await shell(`kubectl delete pod/${name}-client mmc/${name} --ignore-not-found`);
}

scenario("Kvrocks is adopted, survives a lost node and goes back", () => followTutorial(kvrocks));
scenario.slow("the same tutorial works for MariaDB", () => followTutorial(mariadb));
