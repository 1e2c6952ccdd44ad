import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, realpathSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setImmediate } from "node:timers/promises";
import { expect, test } from "@jest/globals";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import { SystemClock } from "../../base/system/system-clock.ts";
import { silent } from "../../base/testing/silent-logger.ts";
import { MasterInspector } from "./master-inspector.ts";

function inspectorOf(root: string, directories: readonly string[]): MasterInspector {
  return new MasterInspector({
    fs: new NodeFileSystem(),
    clock: new SystemClock(),
    logger: silent,
    dataDirectory: join(root, "data"),
    directories: () => directories,
    isReplicated: () => true,
    isServing: () => true,
  });
}

test("a master is inspected that has opened only the last of 200 databases", async () => {
  const root = realpathSync(mkdtempSync(join(tmpdir(), "mm-inspect-")));
  const directories = Array.from({ length: 200 }, (_, index) => join(root, `data/${index}`));
  for (const directory of directories) mkdirSync(directory, { recursive: true });
  const script = "exec 9>000003.log; echo; read line";
  const master = spawn("flock", ["--no-fork", "data/199/LOCK", "sh", "-c", script], { cwd: root });
  try {
    await once(master.stdout, "data");
    const inspector = inspectorOf(root, directories);
    expect((await inspector.inspect()).outsideDatabases).toEqual([root]);
  } finally {
    master.kill();
    rmSync(root, { recursive: true });
  }
});

test("an inspection doesn't wait for a busy event loop once for each file or database", async () => {
  const root = realpathSync(mkdtempSync(join(tmpdir(), "mm-inspect-")));
  const directories = Array.from({ length: 300 }, (_, index) => join(root, `data/${index}`));
  for (const directory of directories) {
    mkdirSync(directory, { recursive: true });
    for (const name of ["CURRENT", "OPTIONS-000007"]) writeFileSync(join(directory, name), "");
  }
  const script = `
    for (const directory of fs.readdirSync("data")) {
      fs.openSync("data/" + directory + "/000003.log", "w");
      fs.openSync("data/" + directory + "/000004.sst", "w");
    }
    fs.openSync("data/299/journal", "as");
    fs.openSync("outside.txt", "w");
    console.log();
    process.stdin.resume();`;
  const command = ["--no-fork", "data/0/LOCK", process.execPath, "-e", script];
  const master = spawn("flock", command, { cwd: root });
  try {
    await once(master.stdout, "data");
    const inspection = inspectorOf(root, directories).inspect();
    let turns = 0;
    while ((await Promise.race([inspection, setImmediate()])) === undefined) {
      // This blocks the main thread for 10 ms, as a survey does.
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10);
      turns++;
    }
    expect(await inspection).toMatchObject({
      hasDatabase: true,
      outside: [join(root, "outside.txt")],
      syncEachWrite: ["299/journal"],
    });
    expect(turns).toBeLessThan(directories.length);
  } finally {
    master.kill();
    rmSync(root, { recursive: true });
  }
});
