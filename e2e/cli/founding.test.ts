import { readdirSync, renameSync, rmSync } from "node:fs";
import { join } from "node:path";
import { expect, jest, test } from "@jest/globals";
import { foundCluster } from "../../sidecar/src/runtime/app/founding.ts";
import { openSystem } from "../../sidecar/src/runtime/app/system.ts";
import { silent } from "../../sidecar/src/base/testing/silent-logger.ts";
import { loadConfig } from "../../sidecar/src/runtime/config/load-config.ts";
import { until } from "../tools/wait.ts";
import { put } from "./key-value.ts";
import type { MemberProcess } from "./member-process.ts";
import { TestCluster } from "./test-cluster.ts";

jest.setTimeout(120_000);

const cluster = new TestCluster();
const joins = { founds: false };

async function found({ config: file }: MemberProcess): Promise<string> {
  const { config } = await loadConfig({ file, assignments: [], environment: {} });
  return (await foundCluster(config, openSystem(), silent, new AbortController().signal)).uid;
}

test("a member waits on an empty prefix, and the history begins with the founder's data", async () => {
  const earlier = await cluster.start("earlier", "Primary", { bucket: join(cluster.root, "old") });
  await put(await earlier.masterUrl(), "row", "1");
  await earlier.stop();
  rmSync(join(earlier.data, ".metamaster"), { recursive: true });
  const alpha = cluster.member("alpha", joins);
  renameSync(earlier.data, alpha.data);

  const beta = cluster.member("beta", joins);
  beta.startKeyValueMaster();
  await beta.untilProblem("Sync", "ClusterNotFounded", /holds no cluster.*metamaster init/);
  expect(readdirSync(join(cluster.root, "bucket"))).toEqual([]);

  expect(await found(alpha)).toBe(await found(alpha));
  await expect(found(beta)).rejects.toMatchObject({ code: "ClusterExists" });
  await beta.untilRole("Standby");
  // As in a resource, it has `bootstrap.type: New`.
  const gamma = cluster.member("gamma");
  gamma.startKeyValueMaster();
  await until("gamma waits, too", async () => {
    return (await gamma.status())?.["ineligibleReason"] === "AdoptionPending";
  });
  await gamma.stop();
  alpha.startKeyValueMaster();
  expect(await alpha.untilRole("Primary")).toMatchObject({ epoch: 1 });
  await alpha.masterUrl();
  await alpha.stop();
  const row = await fetch(`${await beta.masterUrl()}/kv/row`);
  expect(await row.json()).toMatchObject({ value: "1" });
});

test("a founder without data begins an empty history, which no other cluster name joins", async () => {
  const alpha = cluster.member("alpha", joins);
  await found(alpha);
  alpha.startKeyValueMaster();
  const beta = cluster.member("beta", { environment: { METAMASTER_CLUSTER: "other" } });
  beta.startKeyValueMaster();
  await alpha.untilRole("Primary");
  expect(await beta.untilRole("Halted")).toMatchObject({ halt: { code: "ClusterNameDiffers" } });
});
