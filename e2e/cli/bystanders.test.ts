import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { connect, type Socket } from "node:net";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { describe, expect, test } from "@jest/globals";
import {
  deadlineRecord,
  watchdogScript,
} from "../../sidecar/src/runtime/master/child-watchdog-script.ts";
import { podTest } from "../tools/pod-test.ts";
import { isRunning, untilExited } from "../tools/processes.ts";
import { until } from "../tools/wait.ts";
import { METAMASTER, POD_ENVIRONMENT } from "./member-process.ts";
import { CGROUP_NAMESPACES, ownCgroups, ProcessPod, type PodProcess } from "./process-pod.ts";
import { TestCluster } from "./test-cluster.ts";

// Only the master's processes get a signal.

const cluster = new TestCluster();
const asRoot = process.getuid?.() === 0 ? test : test.skip;
const IDLE = "echo ready; exec sleep 1000";

const lockFile = (): string => join(cluster.root, "data/LOCK");
const socket = (): string => join(cluster.root, "watchdog.sock");
const watchdogArguments = (): string[] => [
  METAMASTER,
  "watchdog",
  `--socket=${socket()}`,
  `--data=${join(cluster.root, "data")}`,
];

function createDatabase(): void {
  mkdirSync(join(cluster.root, "data"));
  writeFileSync(lockFile(), "");
  writeFileSync(join(cluster.root, "data/CURRENT"), "");
}

/** Locks as RocksDB does. An exiting process keeps the lock until its memory has been freed. */
const holder = (megabytes = 0): string =>
  `exec ${process.execPath} --no-warnings -e '
    globalThis.memory = Buffer.alloc(${megabytes} << 20, 1);
    globalThis.lock = new (require("node:sqlite").DatabaseSync)("${lockFile()}");
    lock.exec("BEGIN EXCLUSIVE");
    console.log("ready");
    setInterval(() => {}, 1000);'`;

/** Returns once the watchdog lets a master run as long as the connection lasts. */
async function connectAsSidecar(): Promise<Socket> {
  // The socket's file exists a moment before the watchdog listens.
  const sidecar = await until("the watchdog listens", () => {
    const attempt = connect(socket()).on("error", () => undefined);
    return once(attempt, "connect").then(
      () => attempt,
      () => undefined,
    );
  });
  sidecar.write("forever\n");
  await once(sidecar, "data");
  return sidecar;
}

/** Starts a master. All of `killed` must end, and none of `spared`. */
type Cell = (pod: ProcessPod) => Promise<{ killed: PodProcess[]; spared?: PodProcess[] }>;

const cells: Record<string, Cell> = {
  "is a child of its container's first process": async (pod) => ({
    killed: [await pod.run("master", `(${holder()}); exec sleep 1000`)],
    spared: [await pod.run("master", IDLE)],
  }),
  "is a daemon": async (pod) => ({
    killed: [await pod.run("master", `( (${holder()}) & ); exec sleep 1000`)],
  }),
  "is exiting": async (pod) => {
    const master = await pod.run("master", holder(600));
    process.kill(master.pid, "SIGKILL");
    return { killed: [master] };
  },
  "was moved to another container's cgroup": async (pod) => {
    const master = await pod.run("master", holder());
    pod.move(master, "logs");
    return { killed: [master] };
  },
  "was started with `kubectl exec` in another container": async (pod) => ({
    killed: [await pod.run("logs", holder())],
  }),
  "has a LOCK that another container reads": async (pod) => ({
    killed: [await pod.run("master", holder())],
    spared: [await pod.run("backup", `exec 3< ${lockFile()}; ${IDLE}`)],
  }),
  "has inherited its lock from a process whose PID is reused": async (pod) => {
    const pid = join(cluster.root, "pid");
    const lock = `exec 3< ${lockFile()}; flock 3 & echo $! > ${pid}; wait`;
    const master = await pod.run("master", `${lock}; ${IDLE}`);
    const reuse = `echo $(($(cat ${pid}) - 1)) > /proc/sys/kernel/ns_last_pid; sleep 1000 &`;
    const other = await pod.run("other", `${reuse} [ $! = $(cat ${pid}) ] && echo ready; wait`);
    return { killed: [master], spared: [other] };
  },
};

const nodes = ownCgroups().flatMap(({ version, path }) =>
  CGROUP_NAMESPACES.map((namespaces) => ({ version, path, namespaces })),
);

describe.each(nodes)("with cgroup $version and $namespaces namespaces, the watchdog", (node) => {
  asRoot.each(Object.entries(cells))("kills only a master that %s", async (_name, cell) => {
    createDatabase();
    const pod = cluster.endsWithTest(await ProcessPod.start(node.path, node.namespaces));
    const bystanders = [await pod.run(undefined, IDLE), await pod.run("logs", IDLE)];
    const command = [process.execPath, ...watchdogArguments()].join(" ");
    const watchdog = await pod.run(
      "watchdog",
      `cat /proc/self/cgroup; echo ready; exec ${command}`,
    );
    // In a namespace of its own, a container sees its cgroup as the root.
    expect(watchdog.output().includes("/watchdog\n")).toBe(node.namespaces === "shared");
    const sidecar = await connectAsSidecar();
    const { killed, spared = [] } = await cell(pod);
    sidecar.destroy();
    for (const { pid } of killed) await untilExited(pid);
    // It ends only once it has found no process of the master.
    process.kill(watchdog.pid, "SIGTERM");
    await untilExited(watchdog.pid);
    expect(statSync(lockFile()).isDirectory()).toBe(true);
    expect([...bystanders, ...spared].filter(({ pid }) => !isRunning(pid))).toEqual([]);
  });
});

// On a node with AppArmor, any other file could write a denial to the kernel's log at each search.
asRoot("the search for the master reads only the cgroup of the pod's sandbox", () => {
  createDatabase();
  const module = join(import.meta.dirname, "../../sidecar/src/runtime/pod/process-table.ts");
  const search = `
    const { LinuxProcessTable } = await import("${module}");
    const table = new LinuxProcessTable();
    table.openers([fs.statSync("${lockFile()}", { bigint: true })]);
    table.all();`;
  // strace is process 1, so it stands for the sandbox.
  const traced = ["strace", "--trace=%file", process.execPath, "-e", search];
  const pod = ["--pid", "--fork", "--mount-proc", ...traced];
  const { stderr } = spawnSync("unshare", pod, { encoding: "utf8" });
  expect(stderr.match(/"\/proc\/1\/.*?"/g)).toEqual(['"/proc/1/cgroup"']);
});

asRoot("the watchdog of `run` spares a process group that has got the master's ID", () => {
  const deadline = join(cluster.root, "deadline");
  writeFileSync(deadline, deadlineRecord("forever"));
  const script = `
    mkfifo in out
    setsid sleep 1000 & master=$!
    sh -c "$1" watchdog $master < in > out 3< ${deadline} & watchdog=$!
    exec 4> in; read -r ready < out
    sleep 0.05; kill $master; wait $master
    until [ "$other" = $master ]; do
      echo $((master - 1)) > /proc/sys/kernel/ns_last_pid
      setsid sleep 1000 4>&- & other=$!
    done
    sleep 0.05; exec 4>&-; wait $watchdog
    kill $other; wait $other; echo "$ready $?"`;
  const options = ["--pid", "--fork", "--kill-child", "--mount-proc"];
  const { stdout } = spawnSync("unshare", [...options, "sh", "-c", script, "sh", watchdogScript], {
    cwd: cluster.root,
    encoding: "utf8",
    timeout: 60_000,
    killSignal: "SIGKILL",
  });
  // 128 + SIGTERM
  expect(stdout).toBe("ready 143\n");
});

async function startHolder(): Promise<number> {
  const child = spawn("sh", ["-c", holder()]);
  cluster.endsWithTest({ end: async () => void child.kill("SIGKILL") });
  await once(child.stdout, "data");
  return child.pid ?? NaN;
}

function runToEnd(args: readonly string[], environment: NodeJS.ProcessEnv) {
  const env = { ...process.env, ...environment };
  const options = { env, encoding: "utf8", timeout: 60_000, killSignal: "SIGKILL" } as const;
  return spawnSync(process.execPath, args, options);
}

test.each(["watchdog", "sidecar"])("outside a pod, `%s` touches nothing", async (command) => {
  createDatabase();
  const pid = await startHolder();
  const files = readdirSync(join(cluster.root, "data"));
  const member = cluster.member("alpha");
  const sidecar = [...member.sidecarArguments, `--set=dataDirectory=${cluster.root}/data`];
  const args = command === "watchdog" ? watchdogArguments() : [METAMASTER, ...sidecar];
  expect(runToEnd(args, { KUBERNETES_SERVICE_HOST: undefined })).toMatchObject({
    status: 2,
    stderr: expect.stringMatching(/runs only in a pod[^]*use `metamaster run`/),
  });
  expect(isRunning(pid)).toBe(true);
  expect(readdirSync(join(cluster.root, "data"))).toEqual(files);
  expect(statSync(lockFile()).isFile()).toBe(true);
});

podTest("a second watchdog in a pod leaves the master and the first one alone", async () => {
  createDatabase();
  const env = { ...process.env, ...POD_ENVIRONMENT };
  const first = spawn(process.execPath, watchdogArguments(), { env, stdio: "ignore" });
  cluster.endsWithTest({ end: async () => void first.kill("SIGKILL") });
  const sidecar = await connectAsSidecar();
  const pid = await startHolder();
  expect(runToEnd(watchdogArguments(), POD_ENVIRONMENT)).toMatchObject({
    status: 2,
    stderr: expect.stringContaining("Run only one watchdog"),
  });
  await sleep(300);
  expect(isRunning(pid)).toBe(true);
  sidecar.destroy();
  await untilExited(pid);
});

podTest("a watchdog leaves a file that is at the path of its socket", () => {
  writeFileSync(socket(), "rows");
  expect(runToEnd(watchdogArguments(), POD_ENVIRONMENT)).toMatchObject({ status: 2 });
  expect(readFileSync(socket(), "utf8")).toBe("rows");
});
