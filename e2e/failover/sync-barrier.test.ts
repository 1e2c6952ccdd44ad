import { execFile } from "node:child_process";
import { copyFileSync, mkdirSync, readdirSync, renameSync, rmSync } from "node:fs";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";
import { promisify } from "node:util";
import { beforeAll, expect, jest, test } from "@jest/globals";
import type { MemberProcess } from "../cli/member-process.ts";
import { slowTest } from "../tools/slow-test.ts";
import { TestCluster } from "../cli/test-cluster.ts";
import { buildStaticTestMaster, buildTestMaster } from "../rocksdb/build-program.ts";
import { requireRocksdbTools } from "../rocksdb/rocksdb-tools.ts";
import { variants } from "../tools/all-tests.ts";
import { killTree, signalTree } from "../tools/processes.ts";
import { until } from "../tools/wait.ts";
import { progressOf } from "./test-master.ts";

jest.setTimeout(120_000);

// The master doesn't know MetaMaster. It syncs each write and then acknowledges it.
const cluster = new TestCluster();
let program: string;

beforeAll(async () => {
  program = await buildTestMaster(requireRocksdbTools());
  // The compiler may be newer than the last `make build`.
  const library = "dist/sidecar/app/sync-barrier.so";
  await promisify(execFile)("make", [library]);
}, 300_000);

/** With this delay, a second of acknowledged rows would be lost without the library. */
const more = "wal:\n  maxDelay: 1s\ndurability: OnSync";

interface Master {
  readonly command?: "write" | "journal";
  /** `DIR` stands for the data directory of the member. */
  readonly flags?: string;
}

function start(name: string, master: Master = {}): MemberProcess {
  const { command = "write", flags = "--sync" } = master;
  const member = cluster.member(name, { more });
  const directory = command === "write" ? member.database : member.data;
  const args = flags.replaceAll("DIR", member.data).split(" ");
  member.start(program ?? "", command, directory, ...args);
  return member;
}

async function untilStandby(member: MemberProcess): Promise<void> {
  await until(
    `${member.name} can take over`,
    async () => (await member.status())?.["canTakeOver"] === true,
    { details: () => member.output.slice(-4000) },
  );
}

async function untilAcknowledged(member: MemberProcess, row: number): Promise<void> {
  await until(
    `${member.name} acknowledges row ${row}`,
    () => progressOf(member).acknowledged >= row,
    { details: () => member.output.slice(-4000) },
  );
}

/** A primary that has acknowledged rows, and a standby that can take over. */
async function startPair(): Promise<[primary: MemberProcess, standby: MemberProcess]> {
  const primary = start("alpha");
  await primary.untilRole("Primary");
  const standby = start("beta");
  await untilStandby(standby);
  await untilAcknowledged(primary, 100);
  return [primary, standby];
}

async function untilProtected(member: MemberProcess, reason: string): Promise<void> {
  await until(
    `the status of ${member.name} shows ${reason}`,
    async () => {
      const writes = (await member.status())?.["acknowledgedWrites"];
      return JSON.stringify(writes)?.includes(`"${reason}"`);
    },
    { details: () => member.output.slice(-4000) },
  );
}

test("no row is lost with two machines if the master syncs before it acknowledges", async () => {
  let primary = start("alpha");
  for (const name of ["beta", "gamma"]) {
    await primary.untilRole("Primary");
    const standby = start(name);
    await untilStandby(standby);
    await untilAcknowledged(primary, progressOf(primary).acknowledged + 100);
    await untilProtected(primary, "OnSync");
    killTree(primary.pid);
    await primary.ended;
    const { acknowledged } = progressOf(primary);
    rmSync(primary.data, { recursive: true, force: true, maxRetries: 20 });
    await untilAcknowledged(standby, acknowledged + 1);
    expect(progressOf(standby).opens.at(-1)).toBeGreaterThanOrEqual(acknowledged);
    primary = standby;
  }
});

const displacements: Readonly<Record<string, (wal: string) => void>> = {
  removed: (wal) => rmSync(wal),
  "moved away": (wal) => renameSync(wal, join(cluster.root, "rotated")),
  "replaced by a copy": (wal) => {
    copyFileSync(wal, `${wal}.copy`);
    renameSync(`${wal}.copy`, wal);
  },
};

test.each(variants(["replaced by a copy"], ["removed", "moved away"]))(
  "no row is lost if the live WAL is %s",
  async (how) => {
    const [primary, standby] = await startPair();
    const wals = readdirSync(primary.database).filter((name) => name.endsWith(".log"));
    displacements[how]?.(join(primary.database, wals.toSorted().at(-1) ?? ""));
    await setTimeout(1000);
    killTree(primary.pid);
    await primary.ended;
    const { acknowledged } = progressOf(primary);
    await untilAcknowledged(standby, acknowledged + 1);
    expect(progressOf(standby).opens[0]).toBeGreaterThanOrEqual(acknowledged);
  },
);

const small = "--write-buffer=65536 --table-bytes=32768";
const masters: Readonly<Record<string, Master>> = {
  "column families": { flags: `--sync --cfs=3 --add-cf=40 --drop-cf --atomic-flush ${small}` },
  "ingested tables and short MANIFESTs": {
    flags: `--sync --ingest=2 --max-manifest=2000 ${small}`,
  },
  "a WAL directory of its own": { flags: `--sync --wal-dir=DIR/wal ${small}` },
};
const otherMasters: typeof masters = {
  "two-phase commit": { flags: `--sync --2pc ${small}` },
  "a second database that is created after the first one has rows": {
    command: "journal",
    flags: "--sync",
  },
};

const sampled = variants(Object.entries(masters), Object.entries(otherMasters));

test.each(sampled)("a master with %s loses no row", async (_name, master) => {
  const primary = start("alpha", master);
  await primary.untilRole("Primary");
  const standby = start("beta", master);
  await untilStandby(standby);
  await untilAcknowledged(primary, progressOf(primary).acknowledged + 100);
  await untilProtected(primary, "OnSync");
  killTree(primary.pid);
  await primary.ended;
  const { acknowledged } = progressOf(primary);
  await untilAcknowledged(standby, acknowledged + 1);
  expect(progressOf(standby).opens.at(-1)).toBeGreaterThanOrEqual(acknowledged);
});

test("a primary that was frozen past its lease acknowledges nothing when it wakes up", async () => {
  const [old, standby] = await startPair();
  signalTree(old.pid, "SIGSTOP");
  await untilAcknowledged(standby, progressOf(old).acknowledged + 1);
  signalTree(old.pid, "SIGCONT");
  await old.untilLogs(/Lost leadership|another member claimed/);
  await old.untilRole("Standby");
  expect(progressOf(standby).opens.at(-1)).toBeGreaterThanOrEqual(progressOf(old).acknowledged);
});

slowTest("a planned switchover doesn't wait for a sync", async () => {
  const [old, standby] = await startPair();
  expect(await old.cli("switchover")).toMatchObject({ code: 0 });
  await untilAcknowledged(standby, progressOf(old).acknowledged + 1);
  expect(progressOf(standby).opens.at(-1)).toBeGreaterThanOrEqual(progressOf(old).acknowledged);
});

test("the status says why acknowledged writes are not protected", async () => {
  // On a busy machine a short lease expires, and the evidence starts again with the next epoch.
  const options = { more, lease: "30s" };
  const careless = cluster.member("careless", { ...options, bucket: join(cluster.root, "b1") });
  careless.start(program, "write", careless.database, "--rate=50");
  const bare = cluster.member("bare", { ...options, bucket: join(cluster.root, "b2") });
  bare.start("env", "-u", "LD_PRELOAD", program, "write", bare.database, "--sync");
  const mixed = cluster.member("mixed", {
    ...options,
    more,
    bucket: join(cluster.root, "b3"),
  });
  const journaling =
    'while sleep 0.3; do echo row >>"$2"; done & exec "$0" write "$1" --sync --rate=5';
  mixed.start("sh", "-c", journaling, program, mixed.database, join(mixed.data, "journal"));
  await untilProtected(careless, "NeverSyncs");
  await untilProtected(mixed, "NeverSyncs");
  expect(await mixed.cli("status")).toMatchObject({
    code: 11,
    out: expect.stringMatching(/NOT PROTECTED +NeverSyncs: The master changes journal without/),
  });
  await untilProtected(bare, "LibraryNotLoaded");
  expect((await bare.cli("status")).out).toMatch(/NOT PROTECTED +.*LibraryNotLoaded.*LD_PRELOAD/);
  await until("the log says why", () => /can be lost.*LD_PRELOAD/.test(bare.output));
});

slowTest(
  "a statically linked master is reported, with the advice to use OnReply",
  async () => {
    const tools = requireRocksdbTools();
    const linked = await buildStaticTestMaster(tools);
    const member = cluster.member("alpha", { more, lease: "30s" });
    member.start(linked, "write", member.database, "--sync", "--rate=50");
    await untilProtected(member, "LibraryNotLoaded");
    const advice = "statically linked, use `durability: OnReply`";
    expect((await member.cli("status")).out).toContain(advice);
    await member.untilLogs(advice);
  },
  300_000,
);

test("a master with existing rows continues with them, and is protected after the first upload", async () => {
  const member = cluster.member("alpha", { more: `${more}\nbootstrap: { type: Adopt }` });
  mkdirSync(member.data);
  const rows = 2000;
  await promisify(execFile)(program, ["write", member.database, `--rows=${rows}`]);
  member.start(program, "write", member.database, "--sync");
  await untilAcknowledged(member, rows + 100);
  await untilProtected(member, "OnSync");
  expect(progressOf(member).opens).toEqual([rows]);
});
