import { expect } from "@jest/globals";
import type { Cluster } from "../cluster/cluster.ts";
import { KubectlPlugin } from "../cluster/kubectl-plugin.ts";
import { fencesOf, textOf } from "../docs/documents.ts";
import { secretKey } from "../servers/server.ts";
import { newBucket } from "../servers/stores.ts";
import { IMAGE, MASTER_IMAGE } from "./images.ts";
import { applySecret } from "./meta-cluster.ts";
import { outputOf } from "./backups/backup-runs.ts";
import { checkHistoryCommands } from "./plugin-history.ts";
import { loadStoreImage, runQuickStartScript } from "./quick-start-scripts.ts";
import { setUpTestBed } from "./test-bed.ts";
import { eventually, until } from "../tools/wait.ts";

// Runs the commands of the quick start on an empty cluster. Replaces images, bucket and endpoint, as
// a reader would, and polls instead of using `-w`.

let cluster: Cluster;
let manifest: string;

const scenario = setUpTestBed(2, async (testBed) => {
  cluster = testBed.cluster;
  const { url, endpoint = "" } = await newBucket(testBed.store);
  await applySecret(cluster, secretKey);
  manifest = replaceAll(textOf("examples/quickstart.yaml"), [
    ["image: metamaster-kv-master:latest", `image: ${MASTER_IMAGE}`],
    ["url: s3://my-bucket/meta", `url: ${url}`],
    ["region: eu-central-1", `region: us-east-1\n    endpoint: ${endpoint}`],
    ["storage: 10Gi", "storage: 1Gi"],
  ]);
});

function replaceAll(text: string, changes: readonly (readonly [string, string])[]): string {
  return changes.reduce((all, [from, to]) => {
    if (!all.includes(from)) throw new Error(`The example does not contain "${from}"`);
    return all.replace(from, to);
  }, text);
}

/** Returns the lines of the guide's code block that begins with `start`, split into words. */
function readBlock(start: string): readonly (readonly string[])[] {
  const guide = "docs/guides/quick-start.md";
  const fence = fencesOf(guide).find(({ text }) => text.startsWith(start));
  if (fence === undefined) throw new Error(`${guide} has no code block that begins with ${start}`);
  return fence.text.split("\n").map((line) => line.split(/\s+/));
}

async function run([program, ...args]: readonly string[]): Promise<void> {
  const line = args.join(" ");
  if (program === "helm") {
    const [repository = "", tag = ""] = IMAGE.split(/:(?=[^:]+$)/);
    const sets = [`image.repository=${repository}`, `image.tag=${tag}`, "image.pullPolicy=Never"];
    await cluster.helm([...args, ...sets.flatMap((each) => ["--set", each])]);
  } else if (line === "apply -f examples/quickstart.yaml") {
    await cluster.kubectl(["apply", "-f", "-"], manifest);
  } else if (line === "get mmc -w") {
    const shown = await untilReady(3);
    expect(shown.split("\n")[0]?.trim().split(/\s+/)).toEqual(readBlock("NAME ")[0]);
  } else {
    await cluster.kubectl(args);
  }
}

const CONDITIONS = "{range .status.conditions[*]}{.type}={.status} {end}";
const ROLES = '{range .status.members[*]}{.name} {.role}{"\\n"}{end}';

async function untilReady(count: number): Promise<string> {
  return await eventually(`${count} of ${count} are ready`, async () => {
    const shown = await cluster.kubectl(["get", "mmc"]);
    return new RegExp(`^meta +meta-\\d +${count} +${count} +OnReply +<1s +\\S+ +Healthy`, "m").test(
      shown,
    )
      ? shown
      : undefined;
  });
}

scenario("the commands of the quick start create three members, then five", async () => {
  const lines = readBlock("helm install metamaster");
  expect(lines.map(([program]) => program)).toEqual(["helm", "kubectl", "kubectl", "kubectl"]);
  for (const line of lines) await run(line);
  const primary = /meta-\d/.exec(await untilReady(5))?.[0] ?? "";
  await cluster.kubectl(["wait", "mmc/meta", "--for=condition=SuccessorReady", "--timeout=90s"]);
  const status = await cluster.kubectl([
    "exec",
    primary,
    "-c",
    "metamaster",
    "--",
    "metamaster",
    "status",
  ]);
  expect(status).toMatch(/^role +Primary/m);
  const conditions = await whenAllAnswer(() =>
    cluster.kubectl(["get", "mmc", "meta", "-o", `jsonpath=${CONDITIONS}{"\\n"}${ROLES}`]),
  );
  expect(conditions.split("\n")[0]?.trim()).toBe(
    "Ready=True PrimaryElected=True Replicating=True BucketReachable=True AcknowledgedWritesDurable=Unknown Progressing=False Degraded=False Spread=False SuccessorReady=True",
  );
});

/** The arguments of the command with which the guide to the undo allows one. */
function allowUndo(): string[] {
  const fence = fencesOf("docs/operations/backups.md").find(({ text }) =>
    text.includes("patch mmc"),
  );
  return fence!.text.trim().replaceAll("'", "").split(" ").slice(1);
}

/** The plugin's view of a member that doesn't answer, then the operator's. */
const SILENT = /^meta-\d +Unknown|because it is Unknown|other pods may not reach it/m;

/**
 * Five members and Kubernetes share two CPUs, so a member may not answer within 2 s. A status that
 * says so is right. Any other one must be healthy at once.
 */
async function whenAllAnswer(read: () => Promise<string>): Promise<string> {
  return await until("all members answer", async () => {
    const shown = await read();
    return SILENT.test(shown) ? undefined : shown;
  });
}

scenario("kubectl metamaster shows, controls and reports the cluster", async () => {
  const plugin = await KubectlPlugin.open(cluster.kubeconfig);
  try {
    let code: number | null = null;
    const shown = await whenAllAnswer(async () => {
      const result = await plugin.run("status", "meta");
      ({ code } = result);
      return result.out;
    });
    expect([shown.split("\n").slice(0, 2), code]).toEqual([
      ["meta in default: ready", expect.stringMatching(/^meta-\d is primary\. 5 of 5 members/)],
      0,
    ]);
    expect(shown).toMatch(/^Successor +meta-\d is the successor/m);
    const target = /^(meta-\d) +Standby/m.exec(shown)?.[1] ?? "";
    const switched = await whenAllAnswer(async () => {
      const result = await plugin.run("switchover", "meta", "--to", target);
      return result.code === 0 ? result.out : result.err;
    });
    expect(switched).toMatch(new RegExp(`^${target} is primary after`));
    expect(await outputOf(plugin, "checkpoint", "meta")).toContain("checkpoint written at slot");
    const undo = () =>
      plugin.run("restore", "meta", "--in-place", "--time", new Date().toISOString());
    expect((await undo()).err).toContain("restoreInPlace: Allow");
    await cluster.kubectl(allowUndo());
    const plan = await until("the members allow an undo", async () => {
      const result = await undo();
      return result.err.includes("restoreInPlace") ? undefined : result;
    });
    expect(plan.out).toMatch(/^This returns the cluster meta to slot \d+.*Nothing was changed/s);
    await checkHistoryCommands(cluster, plugin, target);
    const refused = await plugin.run("accept-loss", "meta");
    expect(refused.err).toContain("AcceptLossRefused");
    // After a failed command, `kubectl exec` prints a line of its own, which the plugin hides.
    expect(refused.err).not.toMatch(/exit code/i);
    expect((await plugin.run("logs")).out).toMatch(/^[\d:.]+ meta-4\/metamaster Syncing/m);
    await plugin.run("report", "--file=report.txt");
    const report = await plugin.file("report.txt");
    expect(report).toContain("===== logs of the operator =====\n20");
    expect(report).not.toContain(secretKey);
  } finally {
    await plugin.close();
  }
});

// GitHub runs the same two scripts on kind.
scenario("the laptop's quick start keeps its rows through a lost primary and scaling", async () => {
  await Promise.all([uninstall(), loadStoreImage(cluster)]);
  expect(await runQuickStartScript(cluster, "deploy.sh")).toMatch(/^meta +meta-\d +3 +3 /m);
  const checked = await runQuickStartScript(cluster, "check.sh");
  expect(checked).toMatch(/^(meta-\d) has taken over from (?!\1)meta-\d/m);
  expect(checked).toContain("The client has found its 40 rows");
});

async function uninstall(): Promise<void> {
  await cluster.kubectl(["delete", "mmc", "meta"]);
  await cluster.kubectl(["delete", "pvc", "-l", "metamaster.io/cluster=meta"]);
  await cluster.helm(["uninstall", "metamaster", "-n", "metamaster-system"]);
}
