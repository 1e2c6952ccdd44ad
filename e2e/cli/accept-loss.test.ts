import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, jest, test } from "@jest/globals";
import { GOING_BACK_WARNING } from "../../api/src/going-back.ts";
import type { SuccessorStatus } from "../../sidecar/src/member/successor/successor-status.ts";
import { slowTest } from "../tools/slow-test.ts";
import { until } from "../tools/wait.ts";
import { BucketFolder } from "./damaged-bucket.ts";
import { freezeWithRow } from "./freeze-with-row.ts";
import { listKeys, put } from "./key-value.ts";
import type { MemberProcess } from "./member-process.ts";
import { TestCluster } from "./test-cluster.ts";

jest.setTimeout(180_000);

const cluster = new TestCluster();

function start(name: string, role: "Primary" | "Standby"): Promise<MemberProcess> {
  const more = [
    `peer: { address: "127.0.0.1:0", node: ${name} }`,
    "barrier: { waitFor: Standby }",
    "wal: { maxDelay: 10s }",
    `backup: { bucket: { url: "file://${cluster.root}/backups" } }`,
  ];
  return cluster.start(name, role, { failover: { detection: "10s" }, more: more.join("\n") });
}

async function untilSuccessor(
  member: MemberProcess,
  holds: (status: SuccessorStatus) => boolean,
): Promise<void> {
  const probe = async (): Promise<boolean> => holds((await member.status())?.["successor"] ?? {});
  await until(`${member.name} shows ${String(holds)}`, probe, { details: () => member.output });
}

function entries(): number {
  const files = readdirSync(join(cluster.root, "bucket"), { recursive: true, encoding: "utf8" });
  return files.filter((file) => /log\/\d+$/.test(file)).length;
}

test("a standby accepts the loss of both tails, and a tail that returns goes to quarantine", async () => {
  mkdirSync(join(cluster.root, "backups"));
  const alpha = await start("alpha", "Primary");
  const beta = await start("beta", "Standby");
  await untilSuccessor(alpha, ({ member, hasTails }) => member === "beta" && hasTails === true);
  const gamma = await start("gamma", "Standby");
  const acceptLoss = (...args: string[]) => gamma.cli("accept-loss", ...args);
  const url = await alpha.masterUrl();
  await put(url, "logged", "1");
  expect(await alpha.cli("checkpoint")).toMatchObject({ code: 0 });
  expect(await acceptLoss("--yes")).toMatchObject({
    code: 1,
    err: expect.stringMatching(/alpha is alive[^]*AcceptLossRefused/),
  });

  const row = await freezeWithRow(
    [alpha, beta],
    url,
    new BucketFolder(join(cluster.root, "bucket")),
  );
  await beta.end();
  await alpha.end();
  await untilSuccessor(gamma, ({ waitsFor }) => waitsFor !== undefined);
  const slot = entries() - 1;
  const plan = await acceptLoss();
  expect(plan).toMatchObject({ code: 0, out: expect.stringContaining("waits for alpha or beta") });
  expect(plan.out).toContain(`metamaster accept-loss --slot ${slot} --primary-exited alpha --yes`);
  for (const unconfirmed of [[], ["--primary-exited", "beta"]]) {
    expect(await acceptLoss(...unconfirmed, "--yes")).toMatchObject({
      code: 1,
      err: expect.stringMatching(/not confirmed[^]*--primary-exited alpha/),
    });
  }
  const confirmed = ["--primary-exited", "alpha", "--yes"];
  // The member refuses another slot, so these two have warned before their request.
  const early = ["--slot", `${slot - 1}`, ...confirmed];
  const others = [["-o", "json"], early, [...early, "-o", "json"]];
  for (const { out, err } of [
    plan,
    ...(await Promise.all(others.map((each) => acceptLoss(...each)))),
  ]) {
    expect(out + err).toContain(GOING_BACK_WARNING);
  }
  expect(entries()).toBe(slot + 1);
  await gamma.untilLogs("The primary is gone");
  for (const command of [
    ["restore", "--to", join(cluster.root, "restored")],
    ["backup", "create"],
  ]) {
    expect(await gamma.cli(...command, "--allow-stale")).toMatchObject({
      code: 0,
      err: expect.stringContaining("only in the tails of alpha and beta"),
    });
  }

  expect(await acceptLoss("--slot", `${slot}`, ...confirmed)).toMatchObject({
    code: 0,
    out: expect.stringContaining(`Gave up the writes after slot ${slot}. gamma takes over.`),
  });
  const keys = await listKeys(await gamma.masterUrl());
  expect([keys.includes("logged"), keys.includes(row)]).toEqual([true, false]);

  expect((await gamma.cli("restore", "--to", beta.data)).err).toContain("has a member's tail");
  beta.startKeyValueMaster();
  await untilSuccessor(gamma, ({ member, hasTails }) => member === "beta" && hasTails === true);
  expect(beta.output).toMatch(/error.*`accept-loss` may have given up/i);
  const quarantine = join(beta.data, ".metamaster/quarantine");
  const [kept = ""] = readdirSync(quarantine);
  expect(kept).toMatch(/-epoch1-tail$/);
  expect(readFileSync(join(quarantine, kept, "writes.bin"), "latin1")).toContain(row);
  const isShown = async (): Promise<boolean> =>
    (await beta.cli("status")).out.includes(join(quarantine, kept));
  await until("the status shows the quarantine", isShown);
  rmSync(quarantine, { recursive: true });
  await until("the status no longer shows it", async () => !(await isShown()));
});

slowTest("no loss must be accepted if a halted successor still has its tail", async () => {
  mkdirSync(join(cluster.root, "backups"));
  const alpha = await start("alpha", "Primary");
  const beta = await start("beta", "Standby");
  await untilSuccessor(alpha, ({ member, hasTails }) => member === "beta" && hasTails === true);
  const gamma = await start("gamma", "Standby");
  const url = await alpha.masterUrl();
  await put(url, "logged", "1");

  const row = await freezeWithRow(
    [alpha, beta],
    url,
    new BucketFolder(join(cluster.root, "bucket")),
  );
  await beta.end();
  await alpha.end();
  const halt = { reason: "LocalUnusable", message: "A database is damaged." };
  writeFileSync(join(beta.data, ".metamaster/halted.json"), JSON.stringify(halt));
  beta.startKeyValueMaster();

  expect(await listKeys(await gamma.masterUrl())).toEqual(expect.arrayContaining(["logged", row]));
  expect(await beta.status()).toMatchObject({ role: "Halted" });
});
