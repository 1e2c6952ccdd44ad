import {
  closeSync,
  constants,
  mkdirSync,
  mkdtempSync,
  openSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import { SystemClock } from "../../base/system/system-clock.ts";
import { silent } from "../../base/testing/silent-logger.ts";
import { inspection } from "./testing/inspection.ts";
import { MasterInspector, type Inspection } from "./master-inspector.ts";
import { DURABILITY_REASONS, protectionOf, type Verdict } from "./protection.ts";

let root: string;

beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), "mm-inspect-"));
  for (const name of ["CURRENT", "LOCK"]) create(`data/db/${name}`);
});

afterEach(() => rmSync(root, { recursive: true }));

function create(name: string, text = ""): string {
  const path = join(root, name);
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, text);
  return path;
}

function inspect(): Promise<Inspection> {
  return new MasterInspector({
    fs: new NodeFileSystem(),
    clock: new SystemClock(),
    logger: silent,
    dataDirectory: join(root, "data"),
    directories: () => [join(root, "data/db"), join(root, "data/missing")],
    isReplicated: () => true,
    isServing: () => true,
  }).inspect();
}

/** Inspects a process that locks the database, and has these files open with these flags. */
async function inspectWith(files: Readonly<Record<string, number>>): Promise<Inspection> {
  const open = Object.entries(files).map(([name, flags]) => openSync(create(name), flags));
  const master = spawn("flock", ["--no-fork", join(root, "data/db/LOCK"), "cat"], {
    stdio: ["pipe", "pipe", "ignore", ...open],
  });
  for (const descriptor of open) closeSync(descriptor);
  try {
    master.stdin?.write("locked?");
    await once(master.stdout ?? master, "data");
    return await inspect();
  } finally {
    master.kill();
  }
}

const { O_RDONLY, O_WRONLY, O_DSYNC, O_SYNC } = constants;

test.each([O_DSYNC, O_SYNC])(
  "a file with the flag %d is named as one that can't be held",
  async (flag) => {
    const found = await inspectWith({ "data/a": O_WRONLY | flag, "data/b": O_WRONLY });
    const { message } = protectionOf({ reason: "NeverSyncs", files: ["a", "b"] }, found);
    expect(message).toMatch(/changes a, b without a sync.*`exclude`. It opens a with O_SYNC/);
  },
);

test("a file that the master writes outside the data directory is a caution", async () => {
  const found = await inspectWith({ "text.log": O_WRONLY, settings: O_RDONLY });
  expect(protectionOf({ reason: "OnSync" }, found)).toMatchObject({
    state: "Protected",
    cautions: [expect.stringContaining(`writes ${root}/text.log outside`)],
  });
});

test.each(["OnSync", "NoSyncYet", "OnReply", "NoReplyYet"] as const)(
  "a database outside the data directory overrules %s",
  async (reason) => {
    const found = await inspectWith({ "second/000004.log": O_WRONLY });
    expect(protectionOf({ reason }, found)).toMatchObject({
      reason: "WritesOutside",
      message: expect.stringContaining(`${root}/second,`),
    });
  },
);

test("nothing is protected before the master was inspected, or without a database", async () => {
  expect(protectionOf({ reason: "OnSync" }, undefined).state).toBe("Unknown");
  rmSync(join(root, "data/db/CURRENT"));
  expect(protectionOf({ reason: "OnReply" }, await inspect()).state).toBe("Unknown");
});

test.each(["OnSync", "OnReply", "NoReplyYet", "Async"] as const)(
  "%s says nothing about a database that is on the disk, but that the master has not opened",
  async (reason) => {
    expect(protectionOf({ reason }, await inspect()).reason).toBe("MasterStarting");
    expect(protectionOf({ reason }, await inspectWith({})).reason).toBe(reason);
  },
);

test("manual_wal_flush in the newest options ends the claim of OnReply, and not of OnSync", async () => {
  create("data/db/OPTIONS-000007", "[DBOptions]\n  manual_wal_flush=true\n");
  create("data/db/OPTIONS-000009", "[DBOptions]\n  manual_wal_flush=false\n");
  expect(protectionOf({ reason: "OnReply" }, await inspectWith({})).state).toBe("Protected");
  expect(protectionOf({ reason: "NeverSyncs" }, await inspect()).message).toContain("OnReply");
  create("data/db/OPTIONS-000011", "[DBOptions]\n  manual_wal_flush=true\n");
  expect(protectionOf({ reason: "OnReply" }, await inspect()).reason).toBe("ManualWalFlush");
  expect(protectionOf({ reason: "OnSync" }, await inspectWith({})).state).toBe("Protected");
  expect(protectionOf({ reason: "NeverSyncs" }, await inspect()).message).toContain("master. If");
});

test("a file that is too large ends every claim, and is a caution where there is none", async () => {
  const found = await inspectWith({});
  const files = [{ path: "commitlog/0", reason: "TooLarge" }] as const;
  const naming = expect.stringContaining("commitlog/0");
  for (const reason of ["OnSync", "OnReply", "NoSyncYet"] as const) {
    const expected = { state: "Unprotected", reason: "FileTooLarge", message: naming };
    expect(protectionOf({ reason }, found, files)).toMatchObject(expected);
  }
  expect(protectionOf({ reason: "Async" }, found, files).cautions).toEqual([naming]);
});

test("a file that changes while it is read is a caution, unless syncs are held", async () => {
  const found = await inspectWith({});
  const files = [{ path: "redo", reason: "ChangesWhileRead" }] as const;
  expect(protectionOf({ reason: "OnSync" }, found, files).cautions).toEqual([]);
  expect(protectionOf({ reason: "OnReply" }, found, files)).toMatchObject({
    state: "Protected",
    cautions: [expect.stringContaining("redo")],
  });
});

test("a writable mapping ends the claim of OnReply, and not of OnSync", async () => {
  // SQLite maps the index of its WAL.
  const script = `globalThis.db = new (require("node:sqlite").DatabaseSync)(process.argv[1]);
    db.exec("PRAGMA journal_mode=WAL; CREATE TABLE t (id)"); console.log(); process.stdin.resume()`;
  const command = [process.execPath, "-e", script, create("data/journal")];
  const master = spawn("flock", ["--no-fork", join(root, "data/db/LOCK"), ...command]);
  try {
    await once(master.stdout, "data");
    const found = await inspect();
    expect(protectionOf({ reason: "OnReply" }, found).message).toContain(
      "journal-shm through a mapping",
    );
    expect(protectionOf({ reason: "OnSync" }, found).state).toBe("Protected");
  } finally {
    master.kill();
  }
});

test("a name can't write to the terminal, and a long list is cut", () => {
  const files = ["\u001B[2J$&", "2", "3", "4", "5", "6", "7"];
  const { message } = protectionOf({ reason: "NeverSyncs", files }, undefined);
  expect(message).toContain("?[2J$&, 2, 3, 4, 5 and 2 more");
});

test.each([
  ["Link", "OnReply", "Protected", 1],
  ["Name", "OnReply", "Unprotected", 0],
  ["Name", "Async", "Async", 1],
  ["NoWal", "OnSync", "Unprotected", 0],
  ["NoWal", "NoSyncYet", "Unprotected", 0],
  ["NoWal", "OnReply", "Unprotected", 0],
  ["NoWal", "RepliesOnly", "Unprotected", 0],
  ["NoWal", "Barrier", "Async", 1],
  ["NoOwnWal", "NoSyncYet", "Unknown", 1],
  ["NoOwnWal", "OnSync", "Protected", 1],
  ["Unordered", "OnReply", "Protected", 1],
  ["Unordered", "OnSync", "Protected", 0],
] as const)(
  "a file that is %s with %s is %s, with %i cautions",
  async (why, reason, state, count) => {
    const protection = protectionOf({ reason }, await inspectWith({}), [
      { path: "x7", reason: why },
    ]);
    expect(protection.state).toBe(state);
    expect(protection.cautions).toEqual(Array(count).fill(expect.stringContaining("x7")));
  },
);

test.each(["OnSync", "OnReply"] as const)("%s says where the writes are", async (reason) => {
  const found = await inspectWith({});
  expect(protectionOf({ reason }, found, [], "Bucket").message).toMatch(/are in the bucket\. /);
  expect(protectionOf({ reason }, found, [], "Standby").message).toMatch(/bucket, or on the disks/);
});

const hidden = (locksOutside: boolean, hasExtraFile: boolean): Inspection =>
  inspection({ hidden: [{ name: "process 7", locksOutside, hasExtraFile }] });
const green = ["Barrier", "OnSync", "OnReply", "NoSyncYet", "NoReplyYet"];

test.each([
  ["a failing check", "Can't check.", inspection(), green],
  ["a hidden master with a lock outside", undefined, hidden(true, false), green],
  ["a hidden master with an extra file", undefined, hidden(false, true), ["OnReply", "NoReplyYet"]],
  ["a hidden master with nothing to hide", undefined, hidden(false, false), []],
])("%s overrules only the verdicts that it leaves open", (_name, failure, found, expected) => {
  const reasons = Object.keys(DURABILITY_REASONS) as Verdict["reason"][];
  const overruled = reasons
    .map((reason) => ({ was: reason, ...protectionOf({ reason, failure }, found) }))
    .filter(({ was, reason }) => reason !== was);
  expect(overruled.map(({ was }) => was)).toEqual(expected);
  for (const each of overruled) {
    expect(each).toMatchObject({
      state: "Unknown",
      reason: "NotInspected",
      message: expect.stringContaining(failure ?? "runAsGroup"),
    });
  }
});
