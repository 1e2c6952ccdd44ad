import { spawn, type ChildProcess } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { SystemClock } from "../../base/system/system-clock.ts";
import { silent } from "../../base/testing/silent-logger.ts";
import { ChildMaster } from "./child-master.ts";
import { lockHolders } from "../proc/lock-holders.ts";

const clock = new SystemClock();
const own = { member: "m1", cluster: "c1" };
let directory: string;
let holder: ChildProcess | undefined;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), "mm-orphan-"));
  writeFileSync(join(directory, "LOCK"), "");
});

afterEach(() => {
  holder?.kill("SIGKILL");
  rmSync(directory, { recursive: true });
});

/** Another process that uses the database, with this environment. */
async function useDatabase(env: NodeJS.ProcessEnv): Promise<void> {
  const command = ["--no-fork", join(directory, "LOCK"), "sleep", "1000"];
  holder = spawn("flock", command, { env: { PATH: process.env["PATH"], ...env }, stdio: "ignore" });
  while (lockHolders([directory]).length === 0) await clock.sleep(10);
}

function makeMaster(script: string): ChildMaster {
  return new ChildMaster(
    {
      ...own,
      command: "sh",
      args: ["-c", script],
      cwd: directory,
      env: process.env,
      url: () => "",
      dataDirectory: directory,
      lockDirectories: () => [directory],
    },
    { clock, logger: silent, probe: async () => ({ ok: true, reason: "" }) },
  );
}

/** What a sidecar does before it uses the disk. */
async function endMaster(): Promise<void> {
  await makeMaster("").kill(1000);
}

const environment = { METAMASTER_MEMBER: own.member, METAMASTER_CLUSTER: own.cluster };

test("a master that outlived its sidecar and its watchdog is killed", async () => {
  await useDatabase({ ...environment, METAMASTER_EPOCH: "3" });
  await endMaster();
  expect(lockHolders([directory])).toEqual([]);
});

test("another program that uses the database is left alone", async () => {
  await useDatabase(environment);
  await expect(endMaster()).rejects.toMatchObject({ code: "MasterWillNotDie" });
  expect(holder?.exitCode).toBe(null);
  expect(holder?.signalCode).toBe(null);
});

test("a master that has left its process group gets time to stop", async () => {
  const program = `trap 'sleep 0.3; echo done > LOCK; exit 0' TERM; while :; do sleep 0.05; done`;
  writeFileSync(join(directory, "program.sh"), program);
  const master = makeMaster(
    `setsid flock --no-fork LOCK sh program.sh & trap "kill $!; exit 0" TERM; wait`,
  );
  await master.start(1, 60_000);
  while (lockHolders([directory]).length === 0) await clock.sleep(10);
  await clock.sleep(200);
  await master.stop({ graceMs: 60_000, killWithinMs: 1000 });
  expect(readFileSync(join(directory, "LOCK"), "utf8")).toBe("done\n");
});
