import { expect, jest, test } from "@jest/globals";
import { listKeys, put } from "./key-value.ts";
import { TestCluster } from "./test-cluster.ts";

// sidecar/src/member/switchover/switchover.test.ts has the table of faults.
jest.setTimeout(120_000);

const cluster = new TestCluster();

test("a switchover to a master that crashes fails, and the old primary serves again", async () => {
  const alpha = await cluster.start("alpha", "Primary");
  await put(await alpha.masterUrl(), "row", "1");
  const beta = cluster.member("beta");
  beta.start("sh", "-c", "echo no licence >&2; exit 3");
  await beta.untilRole("Standby");

  const { code, err } = await alpha.cli("switchover");
  expect(err).toMatch(/did not start on beta\. Going back to alpha\..*code 3: no licence/);
  expect(code).toBe(1);
  expect(await listKeys(await alpha.masterUrl())).toEqual(["row"]);
  expect(await alpha.status()).toMatchObject({ epoch: 3 });
  expect(beta.output).not.toContain("Restarting the master");
});
