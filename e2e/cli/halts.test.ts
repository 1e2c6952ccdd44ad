import { mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, jest, test } from "@jest/globals";
import { put } from "./key-value.ts";
import { slowTest } from "../tools/slow-test.ts";
import { MemberProcess } from "./member-process.ts";
import { TestCluster } from "./test-cluster.ts";
import { until } from "../tools/wait.ts";

jest.setTimeout(180_000);

const cluster = new TestCluster();

/** Runs the member as primary, writes a row and stops it. */
async function writeRowAndStop(member: MemberProcess): Promise<void> {
  member.startKeyValueMaster();
  await put(await member.masterUrl(), "row", "1");
  await member.stop();
}

/** Replaces a text in the configuration. Returns a function that restores it. */
function reconfigure(member: MemberProcess, from: string, to: string): () => void {
  const before = readFileSync(member.config, "utf8");
  expect(before).toContain(from);
  writeFileSync(member.config, before.replaceAll(from, to));
  return () => writeFileSync(member.config, before);
}

async function get(member: MemberProcess, path: string): Promise<{ status: number; text: string }> {
  const response = await fetch(`${member.url}${path}`);
  return { status: response.status, text: await response.text() };
}

/** Checks the halt in the status, on the command line and in the HTTP endpoints. */
async function expectHalted(member: MemberProcess, reason: string, code: string): Promise<void> {
  const status = await member.untilRole("Halted");
  expect(status["halt"]).toMatchObject({
    reason,
    code,
    remedy: expect.stringMatching(/resume|restart/),
  });
  expect(await member.cli("status")).toMatchObject({
    code: 3,
    out: expect.stringContaining(`HALTED     ${reason}`),
  });
  expect(await get(member, "/healthz")).toMatchObject({
    status: 200,
    text: expect.stringContaining(`${reason}: `),
  });
  expect(await get(member, "/readyz")).toMatchObject({
    status: 503,
    text: expect.stringContaining(`${reason}: `),
  });
  expect((await get(member, "/metrics")).text).toContain(`metamaster_halted{reason="${reason}"} 1`);
  expect((await get(member, "/metrics")).text).toContain('metamaster_role{role="Halted"} 1');
}

async function expectPrimary(member: MemberProcess, epoch: number): Promise<void> {
  const status = await member.untilRole("Primary");
  expect(status).toMatchObject({ epoch });
  expect(status["halt"]).toBeUndefined();
}

test("a member halts at the bucket of another cluster until its configuration is corrected", async () => {
  const alpha = cluster.member("alpha");
  const other = cluster.member("other", { bucket: join(cluster.root, "bucket2") });
  await writeRowAndStop(alpha);
  await writeRowAndStop(other);
  const restoreConfig = reconfigure(
    alpha,
    `file://${join(cluster.root, "bucket")}`,
    `file://${join(cluster.root, "bucket2")}`,
  );
  alpha.startKeyValueMaster();
  await expectHalted(alpha, "ForeignCluster", "ForeignCluster");
  await alpha.untilStatusShows(/This disk has meta \(.*sequence number [1-9][^]*only copy/);
  // `resume` needs the right reason, and the member halts again while the cause remains.
  expect(await alpha.cli("resume", "--reason", "LogGap")).toMatchObject({
    err: expect.stringContaining("ResumeReasonMismatch"),
  });
  const { roleVersion } = await alpha.untilRole("Halted");
  expect(await alpha.cli("resume", "--reason", "ForeignCluster")).toMatchObject({ code: 0 });
  await until("alpha halts again", async () => {
    const status = await alpha.status();
    return status?.["role"] === "Halted" && Number(status["roleVersion"]) > Number(roleVersion);
  });
  expect(await alpha.stop()).toEqual({ code: 0, signal: null });
  restoreConfig();
  alpha.startKeyValueMaster();
  await expectPrimary(alpha, 2);
});

slowTest(
  "a member halts at an emptied bucket and continues by itself once the objects are back",
  async () => {
    const alpha = cluster.member("alpha");
    await writeRowAndStop(alpha);
    const bucket = join(cluster.root, "bucket");
    const aside = join(cluster.root, "aside");
    renameSync(bucket, aside);
    mkdirSync(bucket);
    alpha.startKeyValueMaster();
    await expectHalted(alpha, "ForeignCluster", "ClusterMissing");
    rmSync(bucket, { recursive: true });
    renameSync(aside, bucket);
    await expectPrimary(alpha, 2);
  },
);

slowTest("a member halts when it excludes its only database, until that is corrected", async () => {
  const alpha = cluster.member("alpha");
  await writeRowAndStop(alpha);
  const restoreConfig = reconfigure(alpha, "failover:", "exclude: [meta]\nfailover:");
  alpha.startKeyValueMaster();
  await expectHalted(alpha, "LocalUnusable", "DatabaseExcluded");
  await alpha.stop();
  // A restart alone does not help.
  alpha.startKeyValueMaster();
  await expectHalted(alpha, "LocalUnusable", "DatabaseExcluded");
  await alpha.stop();
  restoreConfig();
  alpha.startKeyValueMaster();
  await expectPrimary(alpha, 2);
});

test("a member halts when the data directory of a new cluster contains files", async () => {
  const alpha = cluster.member("alpha");
  mkdirSync(alpha.database, { recursive: true });
  writeFileSync(join(alpha.database, "thesis.odt"), "not a database");
  alpha.startKeyValueMaster();
  await expectHalted(alpha, "AdoptionRefused", "AdoptionRefused");
  expect(alpha.output).toContain("thesis.odt");
  await alpha.stop();
  expect(readFileSync(join(alpha.database, "thesis.odt"), "utf8")).toBe("not a database");
  rmSync(join(alpha.database, "thesis.odt"));
  alpha.startKeyValueMaster();
  await expectPrimary(alpha, 1);
});
