import { mkdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "@jest/globals";
import { fencesOf, project, textOf } from "../docs/documents.ts";
import { eventually } from "../tools/wait.ts";
import { clone, shell, startEngine, stopEngine } from "./engine.ts";

// Follows the quick start on Docker and kind. Each test continues where the one before it ended.

const GUIDE = "docs/guides/quick-start.md";
const STEP_MS_MAX = 25 * 60_000;
const WORKERS = ["metamaster-worker", "metamaster-worker2", "metamaster-worker3"];
const MEMBERS = "-l metamaster.io/cluster=meta";
const OPERATORS = "-n metamaster-system -l app.kubernetes.io/name=metamaster-operator";

let rows = 0;
let failedStep: string | undefined;

beforeAll(startEngine, STEP_MS_MAX);
afterAll(stopEngine, STEP_MS_MAX);

/** Defines a test that fails at once if an earlier one has, instead of waiting for its timeouts. */
function step(name: string, body: () => Promise<void>): void {
  test(
    name,
    async () => {
      if (failedStep !== undefined) throw new Error(`An earlier step has failed: ${failedStep}`);
      try {
        await body();
      } catch (error) {
        failedStep = name;
        await saveDiagnostics();
        throw error;
      }
    },
    STEP_MS_MAX,
  );
}

async function saveDiagnostics(): Promise<void> {
  const folder = join(project, ".cache/e2e-failures");
  const commands = `kubectl describe nodes,pods,mmc -A; kubectl logs -l metamaster.io/cluster --all-containers --prefix --tail=200`;
  await mkdir(folder, { recursive: true });
  await writeFile(join(folder, "kind.txt"), await shell(`{ ${commands} } 2>&1 || true`));
}

/** Runs the commands below a heading of the guide, and returns their output. */
async function follow(heading: string): Promise<string> {
  const lines = textOf(GUIDE).split("\n");
  const start = lines.indexOf(`## ${heading}`);
  const end = lines.findIndex((line, index) => index > start && line.startsWith("## "));
  const commands = fencesOf(GUIDE).filter(
    ({ language, line }) => language === "" && line > start && (end === -1 || line < end),
  );
  if (start === -1 || commands.length === 0) throw new Error(`No commands below "${heading}"`);
  return await shell(commands.map(({ text }) => text).join("\n"));
}

/** Checks that the client has run `runs` times in `output`, and has found all its earlier rows. */
function expectRows(output: string, runs: number): void {
  const reports = output.match(/^The client has found .*/gm) ?? [];
  process.stderr.write(reports.map((line) => `${line}\n`).join(""));
  expect(reports).toHaveLength(runs);
  for (const report of reports) {
    expect(report).toContain(`found its ${rows} rows and added 20.`);
    rows += 20;
  }
}

/** Returns a field of each pod that `selector` chooses, sorted. */
async function fieldOfPods(selector: string, field: string): Promise<string[]> {
  const values = await shell(`kubectl get pods ${selector} -o jsonpath='{.items[*].${field}}'`);
  return values.split(" ").toSorted();
}

const logsOf = (pods: string): Promise<string> => shell(`kubectl logs ${pods} --tail=-1`);

const statusField = (field: string): Promise<string> =>
  shell(`kubectl get mmc meta -o jsonpath='{.status.${field}}'`);

const primaryEpoch = async (): Promise<number> => Number(await statusField("epoch"));

/** Waits until a failover is possible. The phase would stay `RecentFailover` for minutes. */
async function untilComplete(): Promise<void> {
  await shell(`
    kubectl wait mmc/meta --for=jsonpath='{.status.readyReplicas}'=3 --timeout=5m
    kubectl wait pods ${MEMBERS} --for=condition=Ready --timeout=5m
    kubectl wait mmc/meta --for=condition=SuccessorReady --timeout=5m`);
}

step("up.sh gives each member a worker, and keeps the store and the client off them", async () => {
  expect(await follow("On your laptop")).toMatch(/^meta +meta-\d +3 +3 +OnReply /m);
  await untilComplete();
  expect(await fieldOfPods(MEMBERS, "spec.nodeName")).toEqual(WORKERS);
  expect(await fieldOfPods("-l 'app in (store,client)'", "spec.nodeName")).toEqual([
    "metamaster-control-plane",
    "metamaster-control-plane",
  ]);
  expect(await follow("What the pods show")).toMatch(/^role +(Primary|Standby)/m);
  expectRows(await follow("Write something"), 1);
});

step("`metamaster run` in MetaMaster's image says that it needs a shell", async () => {
  const config = {
    cluster: "a",
    member: "a",
    dataDirectory: "/tmp/data",
    bucket: { url: "file:///tmp/bucket" },
    durability: "Async",
  };
  await writeFile(join(clone, "../member.yaml"), JSON.stringify(config));
  const output = await shell(`! docker run --rm --volume "$PWD/../member.yaml:/member.yaml" \\
    metamaster:dev run --config /member.yaml -- /bin/node 2>&1`);
  expect(output).toMatch(/^error: MetaMaster needs \/bin\/sh/m);
});

for (const heading of ["Lose the primary", "Lose a node"]) {
  step(`"${heading}" causes a failover, and loses no row`, async () => {
    const epoch = await primaryEpoch();
    expectRows(await follow(heading), 1);
    await eventually("the status shows a new epoch", async () => (await primaryEpoch()) > epoch, {
      intervalMs: 1000,
    });
    await untilComplete();
  });
}

step("a drain of each worker in turn replaces all members, and loses no row", async () => {
  const before = await fieldOfPods(MEMBERS, "metadata.uid");
  expectRows(await follow("Drain a node"), WORKERS.length);
  await untilComplete();
  const after = await fieldOfPods(MEMBERS, "metadata.uid");
  expect(after.filter((uid) => !before.includes(uid))).toHaveLength(3);
});

step("a second run of up.sh deploys the changed code, and keeps the rows", async () => {
  const programs = ["operator/src", "sidecar/src/tools/cli", "examples/kv-master/src"];
  for (const folder of programs) {
    const path = join(clone, folder, "main.ts");
    await writeFile(path, `console.error("Changed ${folder}");\n${await readFile(path, "utf8")}`);
  }

  await follow("On your laptop");

  const sidecars = await logsOf(`${MEMBERS} -c metamaster`);
  expect(sidecars.match(/^Changed sidecar/gm)).toHaveLength(3);
  expect((await logsOf(OPERATORS)).match(/^Changed operator/gm)).toHaveLength(2);
  expect(await logsOf(`${await statusField("primary")} -c master`)).toContain("Changed examples");
  expectRows(await follow("Write something"), 1);
});

step("a run of up.sh with unchanged code replaces no pod", async () => {
  const before = await fieldOfPods("--all-namespaces", "metadata.uid");
  await follow("On your laptop");
  expect(await fieldOfPods("--all-namespaces", "metadata.uid")).toEqual(before);
});

step("three members on one node are healthy, and the status says that they share it", async () => {
  const manifest = textOf("examples/kind.yaml")
    .replaceAll(/(name: |my-bucket\/)meta$/gm, "$1crowded")
    .replace(
      "      containers:",
      `      nodeSelector: { kubernetes.io/hostname: ${WORKERS[1]} }\n$&`,
    );
  await writeFile(join(clone, "../crowded.yaml"), manifest);
  const described = await shell(`
    kubectl apply -f ../crowded.yaml
    kubectl wait mmc/crowded --for=jsonpath='{.status.successor.member}' --timeout=5m
    kubectl wait mmc/crowded --for=jsonpath='{.status.phase}'=Healthy --timeout=5m
    kubectl get mmc crowded -o json
    kubectl delete mmc crowded`);
  expect(described).toContain(`Both run on the node ${WORKERS[1]}`);
});

step("check.sh, which GitHub runs, passes", async () => {
  expectRows(await shell("examples/quick-start/check.sh .cache/kubeconfig"), 3);
});

step("the clean-up leaves no container", async () => {
  await follow("Clean up");
  expect(await shell("docker ps --all --quiet")).toBe("");
});
