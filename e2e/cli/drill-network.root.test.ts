import { execFile, execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import type { V1Container } from "@kubernetes/client-node";
import { expect, test } from "@jest/globals";
import { CONFIG_ANNOTATION } from "../../api/src/labels.ts";
import { runOf, runTemplate } from "../../operator/src/objects/stores/cron-jobs.ts";
import { testCluster } from "../../operator/src/testing/test-cluster.ts";
import { KV_MASTER } from "./member-process.ts";
import { TestCluster } from "./test-cluster.ts";

// Runs the containers of a drill's pod as processes, with the commands that the operator gives
// them. The pod and a data node are two network namespaces, which a veth pair connects.

const cluster = new TestCluster();
const PORT = 8080;
const NET_ADMIN_ONLY = ["setpriv", "--bounding-set=-all,+net_admin"];

interface Result {
  readonly code: unknown;
  readonly output: string;
}

/** A network namespace that lasts until the end of the test. */
class Namespace {
  pid = 0;

  static async create(): Promise<Namespace> {
    const created = new Namespace();
    created.pid = await startUntilOutput("unshare", "--net", "sh", "-c", "echo; exec sleep 300");
    created.ip("link set lo up");
    return created;
  }

  get enter(): [string, ...string[]] {
    return ["nsenter", `--net=/proc/${this.pid}/ns/net`];
  }

  ip(command: string): void {
    const [program, ...args] = this.enter;
    execFileSync(program, [...args, "ip", ...command.split(" ")]);
  }

  run(...command: string[]): Promise<Result> {
    const [program, ...args] = this.enter;
    return new Promise((done) => {
      execFile(program, [...args, ...command], (error, out, err) =>
        done({ code: error?.code ?? 0, output: out + err }),
      );
    });
  }

  async serve(): Promise<void> {
    const script = `net.createServer((each) => each.end()).listen(${PORT}, () => console.log())`;
    await startUntilOutput(...this.enter, process.execPath, "-e", script);
  }

  async reaches(host: string): Promise<boolean> {
    const script = `net.connect(${PORT}, "${host}").resume().setTimeout(1000, () => process.exit(1))`;
    return (await this.run(process.execPath, "-e", script)).code === 0;
  }
}

/** Starts a process that ends with the test, and returns its PID once it has printed something. */
async function startUntilOutput(program: string, ...args: string[]): Promise<number> {
  const child = spawn(program, args, { stdio: ["ignore", "pipe", "inherit"] });
  const exited = once(child, "exit");
  cluster.endsWithTest({ end: async () => void (child.kill("SIGKILL") && (await exited)) });
  await once(child.stdout, "data");
  return child.pid!;
}

/** Connects the namespaces with the interface `name`, and gives them these addresses. */
function connect(pod: Namespace, other: Namespace, name: string, addresses: string[]): void {
  pod.ip(`link add ${name} type veth peer name ${name} netns ${other.pid}`);
  for (const [index, side] of [pod, other].entries()) {
    const address = addresses[index]!;
    const suffix = address.includes(":") ? "64 nodad" : "24";
    side.ip(`address add dev ${name} ${address}/${suffix}`);
    side.ip(`link set ${name} up`);
  }
}

/** Builds the pod of a drill, and returns its configuration file and its containers' commands. */
function drillPod(podIp: string, nodeIp: string, master: Partial<V1Container> = {}) {
  const drill = { schedule: "@daily", check: ["true"] };
  const resource = testCluster({
    dataDirectory: join(cluster.root, "data"),
    backup: { bucket: { url: "s3://backups/meta" }, schedule: "@daily", drill },
    template: { spec: { containers: [{ name: "master", image: "m", ...master }] } },
  });
  const { metadata, spec } = runTemplate(resource, runOf(resource, "drill")!, "i");
  const commandOf = (name: string): string[] => {
    const { command = [], args = [] } = spec!.initContainers!.find((each) => each.name === name)!;
    return [...command, ...args].map((word) =>
      word
        .replace(/^\/app/, resolve())
        .replace("$(POD_IP)", podIp)
        .replace("$(NODE_IP)", nodeIp),
    );
  };
  return { config: metadata?.annotations?.[CONFIG_ANNOTATION] ?? "", commandOf };
}

test.each([
  ["IPv4", "192.0.2.1", "192.0.2.2"],
  ["IPv6", "2001:db8::1", "2001:db8::2"],
])(
  "an isolated pod reaches itself, but no data node on any interface (%s)",
  async (_family, podIp, nodeIp) => {
    const pod = await Namespace.create();
    const dataNode = await Namespace.create();
    connect(pod, dataNode, "eth0", [podIp, nodeIp]);
    connect(pod, dataNode, "net1", ["198.51.100.1", "198.51.100.2"]);
    await Promise.all([pod.serve(), dataNode.serve()]);
    const crossings = (): Promise<boolean[]> =>
      Promise.all([pod.reaches(nodeIp), pod.reaches("198.51.100.2"), dataNode.reaches(podIp)]);
    expect(await crossings()).toEqual([true, true, true]);

    const command = drillPod(podIp, nodeIp).commandOf("metamaster-isolate");
    expect(await pod.run(...NET_ADMIN_ONLY, ...command)).toMatchObject({ code: 0 });
    expect(await crossings()).toEqual([false, false, false]);
    expect([await pod.reaches(podIp), await pod.reaches("127.0.0.1")]).toEqual([true, true]);
  },
);

test.each([
  ["without NET_ADMIN", "-all", "192.0.2.1", "192.0.2.2", "not permitted"],
  ["in the node's network", "+all", "192.0.2.1", "192.0.2.1", "shares the node's network"],
  ["in an unknown network", "+all", "192.0.2.9", "192.0.2.2", "no interface has its address"],
])("%s, the drill is refused with a way out", async (_where, capabilities, podIp, nodeIp, why) => {
  const pod = await Namespace.create();
  const dataNode = await Namespace.create();
  connect(pod, dataNode, "eth0", ["192.0.2.1", "192.0.2.2"]);
  await dataNode.serve();

  const command = drillPod(podIp, nodeIp).commandOf("metamaster-isolate");
  expect(await pod.run("setpriv", `--bounding-set=${capabilities}`, ...command)).toEqual({
    code: 1,
    output: expect.stringMatching(new RegExp(`${why}.*spec.backup.drill.network: Open`)),
  });
  expect(await pod.reaches("192.0.2.2")).toBe(true);
});

test("an isolated drill waits for the master's HTTP probe in the kubelet's place", async () => {
  const member = await cluster.start("alpha", "Primary");
  await member.masterUrl();
  await member.cli("checkpoint");
  expect(await member.cli("restore", "--to", join(cluster.root, "data"))).toMatchObject({
    code: 0,
  });
  const pod = await Namespace.create();
  const other = await Namespace.create();
  connect(pod, other, "eth0", ["192.0.2.1", "192.0.2.2"]);
  const { config, commandOf } = drillPod("192.0.2.1", "192.0.2.2", {
    ports: [{ name: "http", containerPort: PORT }],
    readinessProbe: { httpGet: { path: "/healthz", port: "http" } },
  });
  expect(await pod.run(...commandOf("metamaster-isolate"))).toMatchObject({ code: 0 });

  const file = join(cluster.root, "drill.yaml");
  writeFileSync(file, config);
  const program = [resolve("dist/bin/metamaster"), ...commandOf("metamaster-databases")];
  const [nsenter, ...args] = [
    ...pod.enter,
    "env",
    "POD_IP=192.0.2.1",
    ...program,
    `--config=${file}`,
  ];
  const waiting = spawn(nsenter, args, { stdio: ["ignore", "ignore", "pipe"] });
  const exited = once(waiting, "exit");
  cluster.endsWithTest({ end: async () => void waiting.kill("SIGKILL") });
  expect(String(await once(waiting.stderr, "data"))).toMatch(/master's probe.*ECONNREFUSED/);

  const database = member.database.replace(member.data, join(cluster.root, "data"));
  const options = [`--db=${database}`, `--port=${PORT}`, "--host=192.0.2.1"];
  await startUntilOutput(...pod.enter, process.execPath, KV_MASTER, ...options);
  expect(await exited).toEqual([0, null]);
});
