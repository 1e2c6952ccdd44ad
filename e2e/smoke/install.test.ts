import { execFile } from "node:child_process";
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { expect, test } from "@jest/globals";
import { TestCluster } from "../cli/test-cluster.ts";
import { project } from "../docs/documents.ts";
import { runInit } from "../release/installed-commands.ts";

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

test("without a compiler, `init` founds a cluster only if the user chooses `Async`", async () => {
  await install(cluster.root);
  rmSync(join(cluster.root, "lib/metamaster/lib/app/dist/sidecar/app/sync-barrier.so"), {
    force: true,
  });
  const init = async (name: string, ...options: string[]): Promise<string> =>
    (await runInit(join(cluster.root, "bin"), cluster, name, options)).output;
  expect(await init("chosen", "--set=durability=Async")).toMatch(/initialized the cluster/);
  expect(await init("default")).toMatch(/Install gcc.*`durability: Async`.*\n.*NativeCodeMissing/);
  expect(existsSync(join(cluster.root, "default/metamaster.yaml"))).toBe(false);
}, 300_000);
