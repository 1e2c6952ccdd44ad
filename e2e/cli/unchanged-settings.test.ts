import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "@jest/globals";
import { freePort } from "../tools/free-port.ts";
import { killTree } from "../tools/processes.ts";
import { until } from "../tools/wait.ts";
import { listKeys, put, tryPut } from "./key-value.ts";
import { KV_MASTER, type MemberOptions, type MemberProcess } from "./member-process.ts";
import { TestCluster } from "./test-cluster.ts";

// What a user gets who sets neither `durability`, `barrier`, `restoreInPlace` nor `health`.

const cluster = new TestCluster();
const SLOW = /^ +This slows down writes/m;

/** A member whose file has none of the settings that the tests' members usually get. */
function plainMember(name: string, options: Partial<MemberOptions>): MemberProcess {
  const member = cluster.member(name, options);
  const text = readFileSync(member.config, "utf8");
  writeFileSync(member.config, text.replaceAll(/^(durability|restoreInPlace):.*\n/gm, ""));
  return member;
}

/** Creates a member with a proxy. `start` runs a master that neither syncs nor calls the barrier. */
async function proxied(name: string, more = "", failover: MemberOptions["failover"] = {}) {
  const port = await freePort();
  const own = await freePort();
  const proxy = `proxy: [{ listen: "127.0.0.1:${port}", master: "127.0.0.1:${own}" }]`;
  const member = plainMember(name, { more: `${proxy}\n${more}`, failover });
  const master = `${process.execPath} ${KV_MASTER} --db ${member.database} --port ${own}`;
  const start = (): void => member.start("sh", "-c", `METAMASTER_URL= exec ${master}`);
  return { member, url: `http://127.0.0.1:${port}`, start };
}

const peerOn = (node: string): string => `peer: { address: "127.0.0.1:0", node: ${node} }`;

test.each([
  ["two machines", peerOn("a"), peerOn("b"), {}, /^successor +beta, whose disk/m],
  ["one machine", peerOn("a"), peerOn("a"), {}, /^warning +SameNode.*\n +This slows/m],
  ["no peer.address", "", "", {}, /^successor +none. NoPeerAddress.*\n +This slows/m],
  [
    "no detection",
    peerOn("a"),
    peerOn("b"),
    { detection: "0s" },
    /^successor +none. Disabled.*\n +This slows/m,
  ],
])("with %s, no acknowledged row is lost with the primary", async (...row) => {
  const [name, first, second, failover, shown] = row;
  const alpha = await proxied("alpha", first, failover);
  const beta = await proxied("beta", second, failover);
  alpha.start();
  await alpha.member.untilStatusShows(SLOW);
  beta.start();
  await beta.member.untilRole("Standby");
  await alpha.member.untilStatusShows(shown);
  expect(SLOW.test((await alpha.member.cli("status")).out)).toBe(name !== "two machines");

  const acknowledged: string[] = [];
  const writers = ["a", "b", "c", "d"].map(async (writer) => {
    for (let count = 0; (await tryPut(alpha.url, `${writer}${count}`, "v")) === 200; count++) {
      acknowledged.push(`${writer}${count}`);
    }
  });
  await until("rows are acknowledged", () => acknowledged.length >= 50);
  killTree(alpha.member.pid);
  await Promise.all([...writers, alpha.member.ended]);
  rmSync(alpha.member.data, { recursive: true, maxRetries: 20 });

  await until("beta serves", async () => (await tryPut(beta.url, "later", "v")) === 200);
  expect(await listKeys(beta.url)).toEqual(expect.arrayContaining(acknowledged));
});

test("a switchover to a master that never serves fails, and an undo is refused", async () => {
  const timeout = "health: { startupTimeout: 3s }";
  const alpha = await proxied("alpha");
  const beta = await proxied("beta", timeout);
  alpha.start();
  await until("alpha serves", async () => (await tryPut(alpha.url, "row", "v")) === 200);
  // This master opens its database, but listens on another port.
  beta.member.startKeyValueMaster();
  await alpha.member.untilStatusShows(/beta +Standby, can take over/);

  const switchover = await alpha.member.cli("switchover");
  expect([switchover.code, switchover.out]).toEqual([1, ""]);
  await until("alpha serves again", async () => (await tryPut(alpha.url, "next", "v")) === 200);

  const undo = await alpha.member.cli("restore", "--in-place", "--slot", "1", "--yes");
  expect([undo.code, undo.err]).toEqual([1, expect.stringContaining("restoreInPlace: Allow")]);
  expect(await listKeys(alpha.url)).toEqual(["next", "row"]);
});

test("only `run` refuses a file without `durability` and `proxy`", async () => {
  const backups = join(cluster.root, "backups");
  mkdirSync(backups);
  const member = plainMember("alpha", { more: `backup: { bucket: { url: "file://${backups}" } }` });
  const refused = await member.cli("run", "--", "touch", join(cluster.root, "started"));
  expect(refused.err).toMatch(/proxy: is required[^]*`proxy: \[[^]*`durability: Async`/);
  expect([
    refused.code,
    existsSync(member.data),
    existsSync(join(cluster.root, "started")),
  ]).toEqual([2, false, false]);

  member.environment = { METAMASTER_DURABILITY: "Async" };
  member.startKeyValueMaster();
  await put(await member.masterUrl(), "row", "v");
  member.environment = {};
  const restored = join(cluster.root, "restored");
  for (const command of [
    "probe",
    "checkpoint",
    "backup create",
    "verify",
    `restore --to ${restored}`,
  ]) {
    const { code, err } = await member.cli(...command.split(" "));
    expect([command, code, err]).toEqual([command, 0, err]);
  }
});
