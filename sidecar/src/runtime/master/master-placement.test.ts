import { spawn } from "node:child_process";
import { existsSync, mkdirSync, mkdtempSync, realpathSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import { SystemClock } from "../../base/system/system-clock.ts";
import { silent } from "../../base/testing/silent-logger.ts";
import { ChildMaster } from "./child-master.ts";

const clock = new SystemClock();
const { signal } = new AbortController();
let root: string;
let master: ChildMaster;

beforeEach(() => {
  root = realpathSync(mkdtempSync(join(tmpdir(), "mm-placement-")));
  for (const name of ["data/db", "data/excluded", "data2/db", "typo/db", "plain", "."]) {
    mkdirSync(join(root, name), { recursive: true });
    if (name !== "plain") writeFileSync(join(root, name, "CURRENT"), "");
  }
});

afterEach(async () => {
  await master.kill(5000);
  rmSync(root, { recursive: true });
});

async function untilExists(name: string): Promise<void> {
  while (!existsSync(join(root, name))) await clock.sleep(10);
}

/** Starts a master that locks these directories once the file `request` exists. */
async function start(directories: readonly string[]): Promise<void> {
  const locks = directories.map((each) => `flock --no-fork ${each}/LOCK`).join(" ");
  const script = `until [ -e request ]; do sleep 0.01; done; exec ${locks} sh -c ': >opened; exec sleep 600'`;
  master = new ChildMaster(
    {
      command: "sh",
      args: ["-c", script],
      cwd: root,
      env: process.env,
      url: () => "",
      member: "placed",
      cluster: root,
      dataDirectory: join(root, "data"),
      lockDirectories: () => [join(root, "data/db")],
    },
    { clock, logger: silent, probe: async () => ({ ok: true, reason: "" }) },
  );
  await master.start(1, Infinity);
}

async function request(): Promise<void> {
  writeFileSync(join(root, "request"), "");
  await untilExists("opened");
}

describe.each(["at its start", "on request"])("a master that locks, %s,", (moment) => {
  test.each([
    [["data/db"], "Inside"],
    [["typo/db", "data/db"], "Inside"],
    [["typo/db"], "Outside"],
    [["data2/db"], "Outside"],
    [["."], "Outside"],
    [["data/excluded"], "Unknown"],
    [["plain"], "Unknown"],
  ])("%j is %s", async (directories, place) => {
    await start(directories);
    const isLate = moment === "on request";
    expect(isLate ? master.placement().place : "Unknown").toBe("Unknown");
    expect(!isLate || (await master.healthy(signal)).ok).toBe(true);
    await request();
    expect(master.placement().place).toBe(place);
    expect((await master.healthy(signal)).ok).toBe(place !== "Outside");
  });
});

test("a master that stays outside has failed, and its writes don't count after its end", async () => {
  await start(["typo/db"]);
  await request();
  while ((await master.healthy(signal)).isFinal !== true) await clock.sleep(100);
  await master.kill(5000);
  const both = `${root}/typo/db, and none in the data directory ${root}/data,`;
  expect(master.placement()).toEqual({ place: "Outside", reason: expect.stringContaining(both) });
});

test("the master of another member with the same names does not count", async () => {
  await start(["data/db"]);
  const names = { METAMASTER_MEMBER: "placed", METAMASTER_CLUSTER: root, METAMASTER_EPOCH: "1" };
  const env = { ...process.env, ...names, METAMASTER_URL: "http://127.0.0.1:1" };
  const command = ["--no-fork", "typo/db/LOCK", "sh", "-c", ": >other; exec sleep 600"];
  const other = spawn("flock", command, { cwd: root, env, stdio: "ignore" });
  try {
    await untilExists("other");
    expect(master.placement().place).toBe("Unknown");
  } finally {
    other.kill("SIGKILL");
  }
});
