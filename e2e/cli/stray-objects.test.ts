import { cpSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, jest, test } from "@jest/globals";
import { BucketFolder } from "./damaged-bucket.ts";
import { listKeys, put } from "./key-value.ts";
import { TestCluster } from "./test-cluster.ts";

jest.setTimeout(180_000);

const cluster = new TestCluster();

test("a cluster fails over past stray objects, and a member halts once its log is gone", async () => {
  const bucket = new BucketFolder(join(cluster.root, "bucket"));
  const alpha = await cluster.start("alpha", "Primary", { more: "checkpoint: {interval: 1s}" });
  await put(await alpha.masterUrl(), "row", "1");
  expect(await alpha.cli("checkpoint")).toMatchObject({ code: 0 });
  const [snapshot = ""] = bucket.keys("snapshots", /\.json$/);
  const strays = ["log/20261226020000123456", "log/00000000000999999999"];
  for (const key of strays) writeFileSync(bucket.file(key), "hello\n");
  strays.push("snapshots/00000000000999999000.json");
  cpSync(bucket.file(snapshot), bucket.file(strays[2]!));
  await alpha.untilLogs(`${strays[1]} is in a slot that this primary has not written yet`);

  const beta = await cluster.start("beta", "Standby", { lease: "1s" });
  await beta.untilLogs(
    "The primary alpha has `failover.leaseDuration: 2000ms`, and this member has 1000ms",
  );
  await alpha.end();
  expect(await listKeys(await beta.masterUrl())).toEqual(["row"]);
  const { code, out } = await beta.cli("verify");
  expect([code, strays.filter((key) => !out.includes(`note ${key}`))]).toEqual([0, []]);
  await beta.stop();

  for (const name of readdirSync(bucket.file("log"))) rmSync(bucket.file(`log/${name}`));
  const gamma = cluster.member("gamma");
  gamma.startKeyValueMaster();
  const halted = await gamma.untilRole("Halted");
  expect(halted["halt"]).toMatchObject({ reason: "LogGap" });
  expect(halted["roleVersion"]).toBeLessThan(20);
});
