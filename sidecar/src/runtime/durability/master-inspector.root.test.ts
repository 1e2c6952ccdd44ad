import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { chmodSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { expect, test } from "@jest/globals";
import type { Inspection } from "./master-inspector.ts";
import { protectionOf } from "./protection.ts";

/** Locks files as RocksDB does, and opens a WAL next to each. Then it becomes user 1000. */
const MASTER = `
import ctypes, fcntl, os, sys
group, dumpable, *locks = sys.argv[1:]
held = [open(path, "w") for path in locks]
for each in held: fcntl.lockf(each, fcntl.LOCK_EX)
held += [open(os.path.dirname(path) + "/000003.log", "w") for path in locks]
os.setgid(int(group)); os.setuid(1000)
ctypes.CDLL(None).prctl(4, int(dumpable), 0, 0, 0)  # PR_SET_DUMPABLE
print(flush=True); sys.stdin.read()`;

const INSPECTOR = `
import { NodeFileSystem } from "${import.meta.dirname}/../../base/system/node-file-system.ts";
import { MasterInspector } from "${import.meta.dirname}/master-inspector.ts";
const [dataDirectory, user] = process.argv.slice(1);
process.setgid(Number(user));
process.setuid(Number(user));
const directories = () => [dataDirectory + "/db"];
const deps = { fs: new NodeFileSystem(), dataDirectory, directories, isReplicated: () => true };
console.log(JSON.stringify(await new MasterInspector(deps).inspect()));`;

/** The master's group and whether it is dumpable, the sidecar's user, and its SYS_PTRACE. */
const setups = {
  "the same user and group": ["1000", "1", "1000", "-", false],
  "another group": ["2000", "1", "1000", "-", true],
  "a master that is not dumpable": ["1000", "0", "1000", "-", true],
  "root without SYS_PTRACE": ["1000", "0", "0", "-", true],
  "root with SYS_PTRACE": ["1000", "0", "0", "+", false],
} as const;

test.each(
  Object.entries(setups).flatMap(([name, setup]) =>
    ["data/control", "outside/LOCK"].map((lock) => [name, lock, setup] as const),
  ),
)("with %s and a lock on %s, only what was seen is protected", async (_name, lock, setup) => {
  const [group, dumpable, user, ptrace, isHidden] = setup;
  const root = mkdtempSync(join(tmpdir(), "mm-hidden-"));
  chmodSync(root, 0o755);
  for (const each of ["data/db", "outside"]) mkdirSync(join(root, each), { recursive: true });
  for (const each of ["data/db/CURRENT", "data/settings"]) writeFileSync(join(root, each), "x");
  const master = spawn("python3", ["-c", MASTER, group, dumpable, "data/db/LOCK", lock], {
    cwd: root,
  });
  try {
    await once(master.stdout, "data");
    const node = [process.execPath, "--input-type=module", "-e", INSPECTOR, `${root}/data`, user];
    const limits = `--bounding-set=${ptrace}sys_ptrace`;
    const { stdout } = await promisify(execFile)("setpriv", [limits, ...node]);
    const found = JSON.parse(stdout) as Inspection;
    const [synced, held] = (["OnSync", "OnReply"] as const).map((reason) =>
      protectionOf({ reason }, found),
    );
    const outside = isHidden ? "NotInspected" : "WritesOutside";
    expect([synced?.reason, held?.reason]).toEqual(
      lock === "outside/LOCK" ? [outside, outside] : ["OnSync", isHidden ? outside : "OnReply"],
    );
    const advice = new RegExp(`${master.pid} \\(user 1000, group ${group}\\).* runAsGroup`);
    expect(advice.test(JSON.stringify(synced))).toBe(isHidden);
  } finally {
    master.kill();
    rmSync(root, { recursive: true });
  }
});
