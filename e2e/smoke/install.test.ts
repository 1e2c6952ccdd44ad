import { execFile } from "node:child_process";
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { expect, test } from "@jest/globals";
import { tryPut } from "../cli/key-value.ts";
import { KV_MASTER } from "../cli/member-process.ts";
import { TestCluster } from "../cli/test-cluster.ts";
import { project } from "../docs/documents.ts";
import { freePort } from "../tools/free-port.ts";
import { until } from "../tools/wait.ts";

const run = promisify(execFile);
const cluster = new TestCluster();

/** Other tests are using the result of the build. */
const install = (prefix: string): Promise<{ stdout: string }> =>
  run("make", ["install", "--assume-old=build", `PREFIX=${prefix}`], { cwd: project });

/** Runs it in another directory, and without the clone's Node.js in PATH. */
async function expectWorks(command: string): Promise<void> {
  const options = { cwd: cluster.root, env: { PATH: "/usr/bin:/bin" } };
  const { stdout } = await run(command, ["probe", "--config", cluster.member("a").config], options);
  expect(stdout).toContain("is safe to use");
}

test("the built command works from any directory", () =>
  expectWorks(join(project, "dist/bin/metamaster")));

test("`make install` replaces an installation by both commands and the documentation", async () => {
  const prefix = join(cluster.root, "my programs");
  mkdirSync(join(prefix, "lib/metamaster/bin"), { recursive: true });
  writeFileSync(join(prefix, "lib/metamaster/bin/metamaster"), "older");
  expect((await install(prefix)).stdout).toContain(`export PATH="${prefix}/bin:$PATH"`);
  await expectWorks(join(prefix, "bin/metamaster"));
  await run(join(prefix, "bin/kubectl-metamaster"), ["--version"]);
  expect(existsSync(join(prefix, "lib/metamaster/docs/reference/errors.md"))).toBe(true);
  expect(readdirSync(join(prefix, "lib"))).toEqual(["metamaster"]);
}, 300_000);

test.each(["lib/metamaster/data/CURRENT", "bin/metamaster"])(
  "`make install` leaves a user's %s",
  async (path) => {
    const file = join(cluster.root, path);
    mkdirSync(join(file, ".."), { recursive: true });
    writeFileSync(file, "data");
    await expect(install(cluster.root)).rejects.toThrow("is in the way");
    expect(readFileSync(file, "utf8")).toBe("data");
  },
);

/** Runs the installed `init` with these options in a new directory, and sends the master writes. */
async function init(name: string, ...options: string[]): Promise<string> {
  const cwd = join(cluster.root, name);
  const port = await freePort();
  mkdirSync(join(cwd, "bucket"), { recursive: true });
  const master = [process.execPath, KV_MASTER, "--db=data/meta", `--port=${port}`];
  const args = [
    "init",
    "--data=data",
    `--bucket=file://${cwd}/bucket`,
    ...options,
    "--",
    ...master,
  ];
  const running = run(join(cluster.root, "bin/metamaster"), args, {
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
  return await ended;
}

test("without a compiler, `init` founds a cluster only if the user chooses `Async`", async () => {
  await install(cluster.root);
  rmSync(join(cluster.root, "lib/metamaster/lib/app/dist/sidecar/app/sync-barrier.so"), {
    force: true,
  });
  expect(await init("chosen", "--set=durability=Async")).toMatch(/initialized the cluster/);
  expect(await init("default")).toMatch(/Install gcc.*`durability: Async`.*\n.*NativeCodeMissing/);
  expect(existsSync(join(cluster.root, "default/metamaster.yaml"))).toBe(false);
}, 300_000);
