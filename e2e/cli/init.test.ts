import { spawn, type ChildProcessWithoutNullStreams } from "node:child_process";
import { once } from "node:events";
import { copyFileSync, existsSync, mkdirSync, readdirSync, readFileSync } from "node:fs";
import { rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { expect, test } from "@jest/globals";
import { parse } from "yaml";
import { resource } from "../../crds/src/resource.ts";
import { configSchema } from "../../sidecar/src/runtime/config/config-schema.ts";
import { fencesOf } from "../docs/documents.ts";
import { buildTestMaster } from "../rocksdb/build-program.ts";
import { requireRocksdbTools } from "../rocksdb/rocksdb-tools.ts";
import { freePort } from "../tools/free-port.ts";
import { killTree } from "../tools/processes.ts";
import { slowTest } from "../tools/slow-test.ts";
import { until } from "../tools/wait.ts";
import { listKeys, tryPut } from "./key-value.ts";
import { KV_MASTER, METAMASTER } from "./member-process.ts";
import { TestCluster } from "./test-cluster.ts";

const cluster = new TestCluster();
const ENOUGH = "Writes are arriving";

/** A command line in a user's shell. */
class Shell {
  readonly child: ChildProcessWithoutNullStreams;
  readonly code: Promise<unknown>;
  out = "";
  err = "";

  constructor(directory: string, line: string) {
    const env = {
      ...process.env,
      TMPDIR: cluster.root,
      METAMASTER_MEMBER: directory.split("/").at(-1),
      METAMASTER_HTTP_ADDRESS: "127.0.0.1:0",
      METAMASTER_HTTP_REMOTE_ADDRESS: "127.0.0.1:0",
      METAMASTER_FAILOVER_LEASE_DURATION: "2s",
    };
    const script = `exec ${line.replace(/^metamaster/, `${process.execPath} ${METAMASTER}`)}`;
    this.child = spawn("sh", ["-c", script], { cwd: directory, env });
    this.child.stdout.on("data", (bytes: Buffer) => (this.out += bytes.toString()));
    this.child.stderr.on("data", (bytes: Buffer) => (this.err += bytes.toString()));
    this.code = once(this.child, "close").then(([code]: unknown[]) => code);
    cluster.endsWithTest(this);
  }

  async until(what: string, isTrue: () => Promise<boolean> | boolean): Promise<void> {
    await until(what, isTrue, { details: () => this.out + this.err });
  }

  async end(): Promise<void> {
    if (this.child.exitCode === null && this.child.signalCode === null) killTree(this.child.pid!);
    await this.code;
  }
}

/** A directory with the script `./my-master`. */
function machine(name: string, master: string): string {
  const directory = join(cluster.root, name);
  for (const each of [directory, join(cluster.root, "bucket")]) {
    mkdirSync(each, { recursive: true });
  }
  writeFileSync(join(directory, "my-master"), `#!/bin/sh\n${master}\n`, { mode: 0o755 });
  return directory;
}

/** It neither syncs nor calls the barrier. */
const keyValueMaster = (port: number): string =>
  `echo $$ >data/master.pid; METAMASTER_URL= exec ${process.execPath} ${KV_MASTER} --db data/meta --port ${port}`;

/** The two commands of the README, with a folder as the bucket. */
function documented(): readonly [init: string, run: string] {
  const fence = fencesOf("README.md").find(({ text }) => text.startsWith("metamaster init"));
  const lines = fence?.text.split("\n") ?? [];
  const [init = "", run = ""] = lines;
  return [init.replace(/s3:\S+/, `file://${cluster.root}/bucket`), run];
}

const objects = (): string[] =>
  readdirSync(join(cluster.root, "bucket"), { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map(({ name }) => name);

slowTest(
  "the two commands of the README keep every acknowledged row when a machine is lost",
  async () => {
    const port = await freePort();
    const a = machine("a", keyValueMaster(port));
    const b = machine("b", keyValueMaster(port));
    const [initLine, runLine] = documented();
    const acknowledged: string[] = [];
    let rows = 0;
    const write = async (to: number): Promise<boolean> => {
      const key = `row${rows++}`;
      const status = await tryPut(`http://127.0.0.1:${to}`, key, "value");
      return status === 200 && acknowledged.push(key) > 0;
    };
    const init = new Shell(a, initLine);
    await init.until(ENOUGH, async () => (await write(port)) && init.err.includes(ENOUGH));
    init.child.stdin.write("\n");
    expect([await init.code, init.err]).toEqual([0, init.err]);
    const file = join(a, "metamaster.yaml");
    const text = readFileSync(file, "utf8");
    expect(parse(text)).toMatchObject({
      cluster: "my-master",
      durability: "OnReply",
      barrier: { waitFor: "Standby" },
      restoreInPlace: "Forbid",
      exclude: ["master.pid"],
      http: { remoteAddress: "*:8400" },
      health: { http: `http://127.0.0.1:${port}/healthz` },
    });
    const { detection, leaseDuration } = configSchema.parse(parse(text)).failover;
    expect(text).toContain(`after ${detection / 1000}s instead of ${leaseDuration / 1000}s`);
    expect(init.out).toMatch(/replies wait until the data is uploaded, .* `durability: Async`/);
    const proxy = Number(/CLIENTS MUST CONNECT TO 127.0.0.1:(\d+)/.exec(init.out)?.[1]);

    copyFileSync(file, join(b, "metamaster.yaml"));
    const second = new Shell(b, runLine);
    const first = new Shell(a, runLine);
    await first.until("writes are protected", async () => {
      await write(proxy);
      const status = new Shell(a, "metamaster status");
      await status.code;
      return /^durability +OnReply/m.test(status.out);
    });
    expect(await write(proxy)).toBe(true);
    await first.end();
    rmSync(join(a, "data"), { recursive: true });
    await second.until("b serves", () => write(proxy));
    expect(await listKeys(`http://127.0.0.1:${proxy}`)).toEqual(
      expect.arrayContaining(acknowledged),
    );
  },
);

test("a master that syncs and has no port is refused, and gets a resource with OnSync", async () => {
  const tools = requireRocksdbTools();
  const a = machine("a", `exec ${await buildTestMaster(tools)} write data/meta --sync --rate=20`);
  const watch = async (options: string): Promise<Shell> => {
    const line = `metamaster init --data data --bucket s3://unused/meta -o yaml ${options}`;
    const shell = new Shell(a, `${line} -- ./my-master`);
    await shell.until(ENOUGH, () => shell.err.includes(ENOUGH));
    shell.child.kill("SIGINT");
    return shell;
  };
  const refused = await watch("");
  expect([await refused.code, refused.out]).toEqual([1, ""]);
  expect(refused.err).toMatch(/No client has used a TCP port[^]*durability=OnSync` protects it/);

  const init = await watch("--set durability=OnSync");
  expect(await init.code).toBe(0);
  expect(resource.parse(parse(init.out)).spec.durability).toBe("OnSync");
  expect(readdirSync(a)).toEqual(["data", "my-master"]);
  expect(readdirSync(join(a, "data"))).toEqual(["meta"]);
});

test("on a terminal, a master's log hides neither the prompt nor the verdict", async () => {
  const port = await freePort();
  const chatter = "while :; do echo chatter; echo chatter >&2; sleep 0.02; done &";
  const files = "for n in $(seq 40); do echo >data/file$n; done";
  const a = machine("a", `${chatter}\n${files}\n${keyValueMaster(port)}`);
  const line = documented()[0]
    .replace("metamaster", `${process.execPath} ${METAMASTER}`)
    .replace(" -- ", " --set cluster=orders --set durability=Async -- ");
  const init = new Shell(a, `script --quiet --return --command '${line}' /dev/null`);
  const screen = (): string[] => init.out.trimEnd().split("\r\n");
  await init.until(ENOUGH, async () => {
    await tryPut(`http://127.0.0.1:${port}`, "key", "value");
    return init.out.includes(ENOUGH) && init.out.endsWith("\n");
  });
  expect(screen().at(-1)).toMatch(/then press Enter\.$/);
  const [, log = ""] = /Its output is in (\S+)/.exec(init.out) ?? [];
  expect(readFileSync(log, "utf8")).toContain("chatter\nchatter");
  init.child.stdin.write("\n");
  expect([await init.code, init.out]).toEqual([11, expect.not.stringContaining("chatter")]);
  expect(screen().length).toBeLessThanOrEqual(24);
  expect(screen().slice(-6).join("\n")).toMatch(
    /initialized the cluster orders in .*\nNOT PROTECTED [^]*\n {2}metamaster run -- \.\/my-master$/,
  );
  expect(existsSync(dirname(log))).toBe(false);

  // The file and the cluster exist despite that exit code, and init replaces neither.
  const file = join(a, "metamaster.yaml");
  const b = machine("b", "");
  const [initLine] = documented();
  const text = readFileSync(file, "utf8");
  const again = new Shell(a, initLine);
  const elsewhere = new Shell(b, initLine);
  expect([await again.code, await elsewhere.code]).toEqual([2, 1]);
  expect([again.err, elsewhere.err]).toEqual([
    expect.stringContaining("exists already"),
    expect.stringContaining("ClusterExists"),
  ]);
  expect(readFileSync(file, "utf8")).toBe(text);
});

/** Writes a file of two bytes soon after its first request, without a sync. */
const MARKING_SERVER = `
require("node:http").createServer((request, response) => response.end())
  .once("request", () => setTimeout(require("node:fs").writeFileSync, 500, "data/marker", "ok"))
  .listen(process.argv[1], "127.0.0.1")`;

slowTest("after one write without a sync, init and the status call OnSync protected", async () => {
  const tools = requireRocksdbTools();
  const port = await freePort();
  const writer = `${await buildTestMaster(tools)} write data/meta --sync --rate=20`;
  const a = machine("a", `${process.execPath} -e '${MARKING_SERVER}' ${port} &\nexec ${writer}`);
  const [initLine, runLine] = documented();
  const init = new Shell(a, initLine.replace(" -- ", " --set durability=OnSync -- "));
  await init.until("it listens", () => init.err.includes("listens on"));
  await init.until(
    "it answers",
    async () => (await tryPut(`http://127.0.0.1:${port}`, "k", "v")) === 200,
  );
  await init.until("it has written", () => existsSync(join(a, "data/marker")));
  await init.until(ENOUGH, () => init.err.includes(ENOUGH));
  init.child.stdin.write("\n");
  expect([await init.code, init.err]).toEqual([0, init.err]);
  expect(init.out).toMatch(/marker: /);
  expect(init.out).toMatch(/^durability +OnSync/m);
  expect(init.out).not.toContain("NOT PROTECTED");
  expect(init.out).toMatch(/^Writes will be protected, if/m);

  await new Shell(a, runLine).until("writes are protected", async () => {
    const status = new Shell(a, "metamaster status");
    await status.code;
    return /^durability +OnSync/m.test(status.out);
  });
});

test.each([
  ["gets no write", keyValueMaster(0), "NothingObserved"],
  ["has its database elsewhere", keyValueMaster(0).replace("data/meta", "db"), "no RocksDB"],
  ["exits", "echo no licence >&2; exit 3", "exited with code 3: no licence"],
  ["explains its exit on stdout", "seq 1000; exit 3", "ends with:\n  991\n"],
])("with a master that %s, init writes no file and founds no cluster", async (_, master, why) => {
  const a = machine("a", master);
  const init = new Shell(a, documented()[0]);
  const isReady = (): boolean => init.err.includes("listens on") || init.child.exitCode !== null;
  await init.until("the master has started", isReady);
  init.child.kill("SIGINT");
  expect(await init.code).toBe(1);
  expect(init.err).toContain(why);
  expect(existsSync(join(a, "metamaster.yaml"))).toBe(false);
  expect(objects()).toEqual([]);
});

const UDP_SERVER = `--import 'data:text/javascript,(await import("node:dgram")).createSocket("udp4").bind(PORT, "127.0.0.1")'`;

test.each([
  [
    "listens on all addresses",
    "$& --host 0.0.0.0",
    /--db \S+/,
    /listens on 0\.0\.0\.0[^]*--set 'proxy=/,
  ],
  ["also has a UDP port", `${UDP_SERVER} $&`, KV_MASTER, /UDP port[^]*durability=Async/],
])("a master that %s is refused, with the ways out", async (...[_what, change, place, why]) => {
  const port = await freePort();
  const master = keyValueMaster(port).replace(place, change.replace("PORT", `${port}`));
  const a = machine("a", master);
  const init = new Shell(a, documented()[0]);
  await init.until(ENOUGH, async () => {
    await tryPut(`http://127.0.0.1:${port}`, "key", "value");
    return init.err.includes(ENOUGH);
  });
  init.child.stdin.write("\n");
  expect([await init.code, init.err]).toEqual([1, expect.stringMatching(why)]);
  expect(existsSync(join(a, "metamaster.yaml"))).toBe(false);
  expect(objects()).toEqual([]);
});

test("init advises no setting if clients connect and no write reaches a file", async () => {
  const port = await freePort();
  const init = new Shell(machine("a", keyValueMaster(port)), documented()[0]);
  await init.until("it listens", () => init.err.includes("listens on"));
  let reads = 0;
  await init.until("it has answered for a while", async () => {
    await listKeys(`http://127.0.0.1:${port}`);
    return ++reads > 40;
  });
  init.child.kill("SIGINT");
  expect(await init.code).toBe(1);
  expect(init.err).toContain("disableWAL");
  expect(init.err).not.toContain("OnReply");
});
