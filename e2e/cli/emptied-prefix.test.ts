import { readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { expect, jest, test } from "@jest/globals";
import { BucketFolder } from "./damaged-bucket.ts";
import { put } from "./key-value.ts";
import { TestCluster } from "./test-cluster.ts";

jest.setTimeout(300_000);

const cluster = new TestCluster();

test("a standby that sleeps while its prefix is emptied halts, and stores nothing", async () => {
  const folder = join(cluster.root, "bucket");
  const alpha = await cluster.start("alpha", "Primary");
  const beta = await cluster.start("beta", "Standby");
  await put(await alpha.masterUrl(), "row", "1");
  // A former primary has finished its conformance check, which the deletion would disturb.
  expect(await alpha.cli("switchover")).toMatchObject({ code: 0 });
  await alpha.untilRole("Standby");
  alpha.signal("SIGSTOP");
  beta.signal("SIGTERM");
  await beta.ended;
  for (const name of readdirSync(folder)) rmSync(join(folder, name), { recursive: true });

  alpha.signal("SIGCONT");
  const { halt } = (await alpha.untilRole("Halted")) as { halt?: object };
  expect(halt).toMatchObject({ reason: "ClusterDeleted", code: "ClusterDeleted" });
  expect(new BucketFolder(folder).keys("")).toEqual([]);
});
