import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, realpathSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "@jest/globals";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import { SystemClock } from "../../base/system/system-clock.ts";
import { silent } from "../../base/testing/silent-logger.ts";
import { MasterInspector } from "./master-inspector.ts";

test("a master is inspected that has opened only the last of 200 databases", async () => {
  const root = realpathSync(mkdtempSync(join(tmpdir(), "mm-inspect-")));
  const directories = Array.from({ length: 200 }, (_, index) => join(root, `data/${index}`));
  for (const directory of directories) mkdirSync(directory, { recursive: true });
  const script = "exec 9>000003.log; echo; read line";
  const master = spawn("flock", ["--no-fork", "data/199/LOCK", "sh", "-c", script], { cwd: root });
  try {
    await once(master.stdout, "data");
    const inspector = new MasterInspector({
      fs: new NodeFileSystem(),
      clock: new SystemClock(),
      logger: silent,
      dataDirectory: join(root, "data"),
      directories: () => directories,
      isReplicated: () => true,
      isServing: () => true,
    });
    expect((await inspector.inspect()).outsideDatabases).toEqual([root]);
  } finally {
    master.kill();
    rmSync(root, { recursive: true });
  }
});
