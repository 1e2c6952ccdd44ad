/** Uses the commands of an installation as a new user would, outside the clone. */
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { expect } from "@jest/globals";
import { parse } from "yaml";
import { VERSION } from "../../release/files.ts";
import { tryPut } from "../cli/key-value.ts";
import { KV_MASTER } from "../cli/member-process.ts";
import type { TestCluster } from "../cli/test-cluster.ts";
import { freePort } from "../tools/free-port.ts";
import { killTree } from "../tools/processes.ts";
import { until } from "../tools/wait.ts";

const run = promisify(execFile);

interface Initialized {
  /** What `init` has printed, or its error. */
  readonly output: string;
  readonly cwd: string;
  readonly master: readonly string[];
}

/** Runs `init` from the folder `bin` in a new directory `name`, and sends the master writes. */
export async function runInit(
  bin: string,
  cluster: TestCluster,
  name: string,
  options: readonly string[],
): Promise<Initialized> {
  const cwd = join(cluster.root, name);
  const port = await freePort();
  mkdirSync(join(cwd, "bucket"), { recursive: true });
  const master = [process.execPath, KV_MASTER, "--db=data/meta", `--port=${port}`];
  const args = ["init", "--data=data", `--bucket=file://${cwd}/bucket`, ...options];
  const running = run(join(bin, "metamaster"), [...args, "--", ...master], {
    cwd,
    env: { ...process.env, TMPDIR: cwd },
  });
  const ended = running.then(({ stdout }) => stdout, String);
  cluster.endsWithTest({ end: async () => void running.child.kill() });

  let notes = "";
  running.child.stderr?.on("data", (text: string) => (notes += text));
  const write = async (): Promise<boolean> =>
    (await tryPut(`http://127.0.0.1:${port}`, "key", "value")) === 200 &&
    notes.includes("Writes are arriving");
  const hasExited = (): boolean => running.child.exitCode !== null;
  const isDone = async (): Promise<boolean> => hasExited() || (await write());
  await until("`init` has seen writes", isDone, { details: () => notes });
  if (!hasExited()) running.child.stdin?.write("\n");
  return { output: await ended, cwd, master };
}

/**
 * Checks that both commands in the folder `bin` work, and that the bucket has a write as soon as a
 * master with the default settings has acknowledged it.
 */
export async function expectCommandsWork(bin: string, cluster: TestCluster): Promise<void> {
  const metamaster = join(bin, "metamaster");
  for (const command of [metamaster, join(bin, "kubectl-metamaster")]) {
    expect((await run(command, ["--version"], { cwd: cluster.root })).stdout).toContain(VERSION);
  }

  // Other tests may be using the default ports.
  const ports = ["http.address", "peer.address"].map(
    async (setting) => `--set=${setting}=127.0.0.1:${await freePort()}`,
  );
  const { output, cwd, master } = await runInit(bin, cluster, "member", await Promise.all(ports));
  expect(output).toMatch(/initialized the cluster/);
  const config = parse(readFileSync(join(cwd, "metamaster.yaml"), "utf8")) as {
    proxy: [{ listen: string }];
  };
  const url = `http://127.0.0.1:${config.proxy[0].listen.replace(/.*:/, "")}`;

  // Without the sidecar's address, this master calls no barrier, so only the proxy protects it.
  const command = ["run", "--", "env", "-u", "METAMASTER_URL", ...master];
  const member = spawn(metamaster, command, { cwd, stdio: ["ignore", "ignore", "pipe"] });
  const exited = once(member, "exit");
  let log = "";
  member.stderr.on("data", (text: Buffer) => (log += text.toString()));
  try {
    const isAcknowledged = async (): Promise<boolean> =>
      (await tryPut(url, "protected-row", "value")) === 200;
    await until("a write is acknowledged", isAcknowledged, { details: () => log });
  } finally {
    if (member.pid !== undefined) killTree(member.pid);
    await exited;
  }

  const { stdout } = await run(metamaster, ["changes"], { cwd });
  expect(stdout).toContain("protected-row");
}
