import { existsSync, mkdirSync, readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { expect, jest, test } from "@jest/globals";
import { differingFiles, listKeys, put, tryPut, untilSameFiles } from "./key-value.ts";
import { MemberProcess } from "./member-process.ts";
import { TestCluster } from "./test-cluster.ts";
import { until } from "../tools/wait.ts";
import type { ProblemSource } from "../../api/src/problems.ts";

jest.setTimeout(180_000);

const cluster = new TestCluster();

/** Three leases, in which a standby would take over. */
const TAKEOVER_MS = 6000;
const ROWS = 12;
/** All rows together need more than 8 MiB and less than 64 MiB. */
const BIG = "0123456789abcdef".repeat(60_000);

async function putRows(url: string): Promise<readonly string[]> {
  const names = Array.from({ length: ROWS }, (_, row) => `row${String(row).padStart(2, "0")}`);
  for (const name of names) await put(url, name, BIG);
  return names;
}

/** Waits until `metamaster status` shows which disk is full and what to do. */
async function untilStatusShowsFull(member: MemberProcess, source: ProblemSource): Promise<void> {
  const text = `Can't .*, retrying: Could not .* ${member.data}/.*: no space is left\\. Free some space, or`;
  await member.untilProblem(source, "DiskFull", new RegExp(`^${text}`));
  await member.untilStatusShows(new RegExp(`^error +${text}`, "m"));
}

const unable = { role: "Standby", canTakeOver: false, ineligibleReason: "DiskFull" };

test("a primary with a full disk lists that until there is space", async () => {
  const alpha = cluster.member("alpha", { lease: "30s" });
  const disk = cluster.smallDisk(alpha.data, 16);
  alpha.startKeyValueMaster();
  const url = await alpha.masterUrl();
  await put(url, "k", "v");
  const hasProblem = async (): Promise<boolean> => {
    // A save that was in progress may have freed a page.
    disk.fill();
    // It fits into the WAL's last page, so only the sidecar finds the disk full.
    await put(url, "k", "v");
    return (await alpha.problems())?.length !== 0;
  };
  await until("alpha has a problem", hasProblem, { intervalMs: 1000 });
  await untilStatusShowsFull(alpha, "Disk");
  expect(await alpha.cli("status")).toMatchObject({ code: 12 });
  const metrics = async (): Promise<string> => await (await fetch(`${alpha.url}/metrics`)).text();
  const series = 'metamaster_problem{source="Disk",severity="Error",code="DiskFull"} 1';
  expect(await metrics()).toContain(series);
  disk.free();
  await alpha.untilLogs("The problem has ended: Disk (DiskFull)");
  // The check of the disk and the saving of the state each have their own problem.
  await alpha.untilNoError();
  expect(await alpha.status()).toMatchObject({ role: "Primary", masterRestarts: 0, problems: [] });
  await until("the metric ends", async () => !(await metrics()).includes("metamaster_problem{"));
  expect(alpha.output.match(/"msg":"Can't save the state of this disk/g)).toHaveLength(1);
});

/** Starts a primary, and writes more rows than its standby has space for. */
async function startWithFullStandby() {
  const alpha = await cluster.start("alpha", "Primary");
  const beta = cluster.member("beta");
  const disk = cluster.smallDisk(beta.data, 8);
  beta.startKeyValueMaster();
  await beta.untilRole("Standby");
  const rows = await putRows(await alpha.masterUrl());
  await untilStatusShowsFull(beta, "Follow");
  return { alpha, beta, disk, rows };
}

test("a standby with a full disk reports it, and catches up once there is space", async () => {
  const { alpha, beta, disk } = await startWithFullStandby();
  expect((await beta.status())?.["role"]).toBe("Standby");
  expect(beta.output).toContain('"code":"DiskFull"');
  disk.grow(64);
  await untilSameFiles(beta, alpha);
  await beta.untilNoError();
});

test("a standby with a full disk does not take over before it has every acknowledged row", async () => {
  const { alpha, beta, disk, rows } = await startWithFullStandby();
  await alpha.end();
  await sleep(TAKEOVER_MS);
  expect(await beta.status()).toMatchObject({ ...unable, epoch: 1 });
  disk.grow(64);
  await beta.untilRole("Primary");
  expect(await listKeys(await beta.masterUrl())).toEqual(rows);
});

test("a member starts although downloads have taken the last byte of its disk", async () => {
  await cluster.start("alpha", "Primary");
  const beta = cluster.member("beta");
  cluster.smallDisk(beta.data, 8);
  const incoming = join(beta.data, ".metamaster/incoming");
  mkdirSync(incoming, { recursive: true });
  const part = join(incoming, `${"0".repeat(64)}.part`);
  expect(() => writeFileSync(part, Buffer.alloc(9 << 20))).toThrow("ENOSPC");
  beta.startKeyValueMaster();
  await beta.untilRole("Standby");
});

test("a restore of a new member waits while the disk is full, then completes", async () => {
  const alpha = await cluster.start("alpha", "Primary");
  const rows = await putRows(await alpha.masterUrl());
  const beta = cluster.member("beta");
  const disk = cluster.smallDisk(beta.data, 8);
  beta.startKeyValueMaster();
  await untilStatusShowsFull(beta, "Sync");
  expect((await beta.status())?.["role"]).toBe("Syncing");
  await alpha.end();
  disk.grow(64);
  await beta.untilRole("Primary");
  expect(await listKeys(await beta.masterUrl())).toEqual(rows);
});

test("`metamaster restore` fails on a full disk and continues when it runs again", async () => {
  const alpha = await cluster.start("alpha", "Primary");
  await putRows(await alpha.masterUrl());
  const target = join(cluster.root, "target");
  const disk = cluster.smallDisk(target, 8);
  for (const attempt of ["the first time", "again"]) {
    const failed = await alpha.cli("restore", "--to", target);
    expect([attempt, failed]).toMatchObject([attempt, { code: 1, out: "" }]);
    expect(failed.err).toMatch(
      new RegExp(`^error: Could not .* ${target}/.*: no space is left\\.$`, "m"),
    );
    expect(failed.err).toMatch(
      /^ +what to do: Free some space, .* run an interrupted command again\.$/m,
    );
    expect(failed.err).toContain("code: DiskFull");
    // The target must not look like a complete database: CURRENT, which RocksDB opens first, is
    // missing.
    expect(existsSync(join(target, ".metamaster/state.json"))).toBe(true);
    expect(existsSync(join(target, "meta/CURRENT"))).toBe(false);
  }
  disk.grow(64);
  expect(await alpha.cli("restore", "--to", target)).toMatchObject({
    code: 0,
    out: expect.stringContaining("restored to slot"),
  });
  expect(existsSync(join(target, ".metamaster"))).toBe(false);
  expect(differingFiles(join(target, "meta"), alpha.database)).toEqual([]);
});

test("a standby takes over from a primary whose disk is full, with every acknowledged row", async () => {
  const alpha = cluster.member("alpha", { failover: { restartGrace: "1s" } });
  const disk = cluster.smallDisk(alpha.data, 16);
  alpha.startKeyValueMaster();
  await alpha.untilRole("Primary");
  const beta = cluster.member("beta");
  beta.startKeyValueMaster();
  await beta.untilRole("Standby");
  const url = await alpha.masterUrl();
  const acknowledged: string[] = [];
  for (let row = 0; row < 4; row += 1) {
    await put(url, `before${row}`, BIG);
    acknowledged.push(`before${row}`);
  }
  disk.fill();
  // The sidecar needs no free space to ship existing files.
  expect(await alpha.cli("checkpoint")).toMatchObject({ code: 0 });
  const refused: string[] = [];
  for (let row = 0; row < 3; row += 1) {
    if ((await tryPut(url, `full${row}`, BIG)) === 200) acknowledged.push(`full${row}`);
    else refused.push(`full${row}`);
  }
  expect(refused).toContain("full2");
  await beta.untilRole("Primary");
  const second = await beta.masterUrl();
  expect(alpha.output).toContain(
    "another member may take over: the master could not be kept running",
  );
  expect(await listKeys(second)).toEqual(expect.arrayContaining(acknowledged));
  await put(second, "after", "the failover");
  disk.free();
  await alpha.untilRole("Standby");
  await untilSameFiles(alpha, beta);
});

test("a member on a full disk exits with 1 and leaves no files behind", async () => {
  const alpha = cluster.member("alpha");
  const disk = cluster.smallDisk(alpha.data, 8);
  disk.fill();
  const refused = await alpha.cli("run", "--", "true");
  expect(refused).toMatchObject({
    code: 1,
    err: expect.stringMatching(/^error: Could not \S+ .*: no space is left\.$/m),
  });
  expect(refused.err).toContain("code: DiskFull");
  // The folder of the instance lock remains and is empty.
  const left = readdirSync(join(alpha.data, ".metamaster"), { recursive: true });
  expect(left.filter((name) => name !== "alive")).toEqual([]);
  disk.free();
  alpha.startKeyValueMaster();
  await alpha.untilRole("Primary");
  await put(await alpha.masterUrl(), "key", "value");
});

test("a standby with a full disk claims at most one epoch before there is space", async () => {
  const alpha = await cluster.start("alpha", "Primary");
  const beta = cluster.member("beta");
  const disk = cluster.smallDisk(beta.data, 8);
  beta.startKeyValueMaster();
  await beta.untilRole("Standby");
  await put(await alpha.masterUrl(), "key", "value");
  await untilSameFiles(beta, alpha);
  disk.fill();
  await alpha.end();
  await untilStatusShowsFull(beta, "Follow");
  await sleep(TAKEOVER_MS);
  // It claims no epoch at all if it has to save files first.
  expect(beta.output.match(/"msg":"Claimed epoch \d+"/g)?.length ?? 0).toBeLessThanOrEqual(1);
  expect(await beta.status()).toMatchObject({ ...unable, masterRunning: false });
  disk.free();
  expect(await listKeys(await beta.masterUrl())).toEqual(["key"]);
});
