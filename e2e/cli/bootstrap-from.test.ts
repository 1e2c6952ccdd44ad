import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdirSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { expect, jest, test } from "@jest/globals";
import { slowTest } from "../tools/slow-test.ts";
import { listKeys, put } from "./key-value.ts";
import { METAMASTER, type MemberProcess } from "./member-process.ts";
import { TestCluster } from "./test-cluster.ts";

jest.setTimeout(180_000);

const cluster = new TestCluster();

const ROWS = 40;
const KILLS = 6;

/** A member of the cluster that starts from the state of cluster A. */
function memberOfB(
  name: string,
  source = `file://${join(cluster.root, "a")}`,
  target = "",
): MemberProcess {
  const more = `bootstrap: { from: { url: "${source}", ${target} } }`;
  return cluster.member(name, { bucket: join(cluster.root, "b"), more });
}

/** Starts cluster A, which has one member. */
async function startClusterA(): Promise<{
  readonly alpha: MemberProcess;
  readonly rows: readonly string[];
}> {
  const alpha = await cluster.start("alpha", "Primary", { bucket: join(cluster.root, "a") });
  const rows = Array.from({ length: ROWS }, (_, index) => `a${String(index).padStart(3, "0")}`);
  const url = await alpha.masterUrl();
  for (const row of rows) await put(url, row, "of A");
  return { alpha, rows };
}

const keysOf = async (member: MemberProcess): Promise<readonly string[]> =>
  await listKeys(await member.masterUrl());

async function bootstrapAndRun(member: MemberProcess): Promise<void> {
  expect(await member.cli("bootstrap")).toMatchObject({ code: 0 });
  member.startKeyValueMaster();
  await member.untilRole("Primary");
}

test("a cluster starts with the state of another, and the two are independent from then on", async () => {
  const { alpha, rows } = await startClusterA();
  const gamma = memberOfB("gamma");
  const beta = memberOfB("beta");
  gamma.startKeyValueMaster();
  await gamma.untilProblem("Sync", "ClusterNotFounded", /metamaster bootstrap/);
  await bootstrapAndRun(beta);
  expect(await keysOf(beta)).toEqual(rows);
  await put(await beta.masterUrl(), "b", "of B");
  await put(await alpha.masterUrl(), "a-later", "of A");
  await gamma.untilRole("Standby");
  await beta.end();
  await gamma.untilRole("Primary");
  expect(await keysOf(gamma)).toEqual([...rows, "b"]);
  expect(await keysOf(alpha)).toEqual(["a-later", ...rows].toSorted());
  // Once cluster B has a log, it never starts from A again, even if A and the volume are gone.
  await alpha.end();
  rmSync(join(cluster.root, "a"), { recursive: true });
  rmSync(beta.data, { recursive: true });
  beta.startKeyValueMaster();
  await beta.untilRole("Standby");
  await gamma.end();
  await beta.untilRole("Primary");
  expect(await keysOf(beta)).toEqual([...rows, "b"]);
  expect((await gamma.cli("bootstrap")).err).toContain("ClusterExists");
});

slowTest(
  "a bootstrap to a time that is killed several times still copies the rows up to it",
  async () => {
    const { alpha, rows } = await startClusterA();
    const time = new Date().toISOString();
    await sleep(2);
    await put(await alpha.masterUrl(), "later", "of A");
    const beta = memberOfB("beta", undefined, `time: "${time}"`);
    for (let kill = 1; kill <= KILLS; kill++) {
      const command = spawn(process.execPath, [METAMASTER, "bootstrap", "--config", beta.config]);
      const ended = once(command, "exit");
      await sleep(kill * 120);
      command.kill("SIGKILL");
      await ended;
    }
    await bootstrapAndRun(beta);
    expect(await keysOf(beta)).toEqual(rows);
    expect(existsSync(join(beta.data, ".metamaster/clone"))).toBe(false);
  },
);

test("a mistyped source founds nothing", async () => {
  mkdirSync(join(cluster.root, "a"));
  expect((await memberOfB("beta").cli("bootstrap")).err).toMatch(/file:.* holds no cluster/);
  expect(readdirSync(join(cluster.root, "b"), { recursive: true })).not.toContain("cluster.json");
});

slowTest("no member begins without the copy, and a failed bootstrap can be corrected", async () => {
  const { rows } = await startClusterA();
  const beta = memberOfB("beta");
  const failed = await beta.cli("bootstrap", "--set", "bootstrap.from.slot=99999");
  expect(failed).toMatchObject({ code: 1, err: expect.stringContaining("99999") });
  expect((await memberOfB("delta").cli("bootstrap")).err).toContain(
    "initialized by the member beta",
  );
  const gamma = cluster.member("gamma", { bucket: join(cluster.root, "b") });
  for (const member of [beta, gamma]) member.startKeyValueMaster();
  for (const member of [beta, gamma]) await member.untilStatusShows(/for the first upload/);
  await beta.stop();
  await bootstrapAndRun(beta);
  expect(await keysOf(beta)).toEqual(rows);
});

slowTest(
  "a member that lost the copied state copies it again only when an operator allows it",
  async () => {
    const { rows } = await startClusterA();
    const beta = memberOfB("beta");
    expect(await beta.cli("bootstrap")).toMatchObject({ code: 0 });
    rmSync(beta.database, { recursive: true });
    beta.startKeyValueMaster();
    await beta.untilStatusShows(/for the first upload/);
    await beta.stop();
    expect((await beta.cli("bootstrap")).err).toMatch(
      /held the restored state of file:.*databases are gone.*remove .*cloned\.json/s,
    );
    rmSync(join(beta.data, ".metamaster/cloned.json"));
    await bootstrapAndRun(beta);
    expect(await keysOf(beta)).toEqual(rows);
  },
);

test("a bootstrap does not overwrite existing databases", async () => {
  await startClusterA();
  const beta = memberOfB("beta");
  mkdirSync(beta.database, { recursive: true });
  writeFileSync(join(beta.database, "CURRENT"), "MANIFEST-000001\n");
  expect((await beta.cli("bootstrap")).err).toMatch(
    /data\/meta\/CURRENT already exists.*only copy.*use an empty data directory/s,
  );
});

test.each([
  ["its own prefix", (own: string) => own, "overlaps with bucket.url"],
  ["a prefix within its own", (own: string) => `${own}/inner`, "overlaps with bucket.url"],
])("a cluster can't start from %s", async (_what, sourceOf, error) => {
  const beta = memberOfB("beta", sourceOf(`file://${join(cluster.root, "b")}`));
  expect((await beta.cli("bootstrap")).err).toContain(error);
});
