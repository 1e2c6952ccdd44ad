import { existsSync, mkdirSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { expect, jest, test } from "@jest/globals";
import { listKeys, put } from "./key-value.ts";
import { MemberProcess } from "./member-process.ts";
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
  const more = `bootstrapFrom:\n  url: ${source}\n  member: beta\n  ${target}`;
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

test("a cluster starts with the state of another, and the two are independent from then on", async () => {
  const { alpha, rows } = await startClusterA();
  const [gamma, beta] = [memberOfB("gamma"), memberOfB("beta")];
  gamma.startKeyValueMaster();
  await gamma.untilRole("Standby");
  beta.startKeyValueMaster();
  await beta.untilRole("Primary");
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
});

test("a bootstrap to a time that is killed several times still copies the rows up to it", async () => {
  const { alpha, rows } = await startClusterA();
  const time = new Date().toISOString();
  await sleep(2);
  await put(await alpha.masterUrl(), "later", "of A");
  const beta = memberOfB("beta", undefined, `time: ${time}`);
  for (let kill = 1; kill <= KILLS; kill++) {
    beta.startKeyValueMaster();
    await sleep(kill * 120);
    await beta.end();
  }
  beta.startKeyValueMaster();
  await beta.untilRole("Primary");
  expect(await keysOf(beta)).toEqual(rows);
  expect(existsSync(join(beta.data, ".metamaster/clone"))).toBe(false);
});

test("a member waits for a source that is still empty", async () => {
  mkdirSync(join(cluster.root, "a"));
  const beta = memberOfB("beta");
  beta.startKeyValueMaster();
  await beta.untilStatusShows(/file:.* holds no cluster.*does not start an empty cluster/s);
  expect(await beta.status()).toMatchObject({ role: "Syncing", masterRunning: false, epoch: 0 });
  const { rows } = await startClusterA();
  await beta.untilRole("Primary");
  const found = await keysOf(beta);
  // Beta copied what was durable at its next attempt.
  expect(rows.slice(0, found.length)).toEqual(found);
});

test("a member that lost the copied state copies it again only when an operator allows it", async () => {
  const { rows } = await startClusterA();
  const beta = memberOfB("beta");
  beta.startKeyValueMaster();
  await beta.untilRole("Primary");
  await beta.end();
  rmSync(join(cluster.root, "b"), { recursive: true });
  mkdirSync(join(cluster.root, "b"));
  rmSync(beta.database, { recursive: true });
  const own = join(beta.data, ".metamaster");
  for (const name of readdirSync(own))
    if (name !== "cloned.json") rmSync(join(own, name), { recursive: true });
  beta.startKeyValueMaster();
  await beta.untilStatusShows(
    /held the restored state of file:.*databases are gone.*remove .*cloned\.json/s,
  );
  expect(await beta.status()).toMatchObject({ role: "Syncing", masterRunning: false, epoch: 0 });
  rmSync(join(own, "cloned.json"));
  await beta.untilRole("Primary");
  expect(await keysOf(beta)).toEqual(rows);
});

test("a bootstrap does not overwrite existing databases", async () => {
  await startClusterA();
  const beta = memberOfB("beta");
  mkdirSync(beta.database, { recursive: true });
  writeFileSync(join(beta.database, "CURRENT"), "MANIFEST-000001\n");
  beta.startKeyValueMaster();
  await beta.untilRole("Halted");
  await beta.untilLogs(
    /data\/meta\/CURRENT already exists.*only copy.*use an empty data directory/,
  );
});

test.each([
  ["its own prefix", (own: string) => own, "overlaps with bucket.url"],
  ["a prefix within its own", (own: string) => `${own}/inner`, "overlaps with bucket.url"],
])("a cluster can't start from %s", async (_what, sourceOf, error) => {
  const beta = memberOfB("beta", sourceOf(`file://${join(cluster.root, "b")}`));
  expect((await beta.cli("config", "explain")).err).toContain(error);
});
