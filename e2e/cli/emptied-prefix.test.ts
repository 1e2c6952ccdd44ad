import { mkdirSync, readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { expect, jest, test } from "@jest/globals";
import { Background, outputOf } from "../changes/change-lines.ts";
import { slowTest } from "../tools/slow-test.ts";
import { until } from "../tools/wait.ts";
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
  // Until then it stores its own status, and a put that has begun would end after the deletion.
  await beta.untilStatusShows(/alpha +Standby, can take over/);
  alpha.signal("SIGSTOP");
  beta.signal("SIGTERM");
  await beta.ended;
  for (const name of readdirSync(folder)) rmSync(join(folder, name), { recursive: true });

  alpha.signal("SIGCONT");
  const { halt } = (await alpha.untilRole("Halted")) as { halt?: object };
  expect(halt).toMatchObject({ reason: "ClusterDeleted", code: "ClusterDeleted" });
  expect(new BucketFolder(folder).keys("")).toEqual([]);
});

// sidecar/src/tools/cli/another-history.test.ts has all readers and all other histories.
slowTest(
  "a reader of changes ends when its cluster is recovered from a backup in the same prefix",
  async () => {
    const folder = join(cluster.root, "bucket");
    const backups = join(cluster.root, "backups");
    mkdirSync(backups);
    const more = `backup: { bucket: { url: "file://${backups}" } }`;
    // With a long lease the new log stays shorter than the old one.
    const alpha = await cluster.start("alpha", "Primary", { more, lease: "15s" });
    const master = await alpha.masterUrl();
    await put(master, "kept", "1");
    await outputOf(alpha, "backup", "create");
    for (let row = 0; row < 100; row++) await put(master, `lost-${row}`, "1");
    const reader = cluster.endsWithTest(Background.changes(alpha, "--follow"));
    await reader.untilPrints("lost-99");
    await alpha.stop();
    const cursor = /--after (\S+)/.exec((await alpha.cli("changes")).err)![1]!;
    for (const name of readdirSync(folder)) rmSync(join(folder, name), { recursive: true });

    const beta = cluster.member("beta", { more, lease: "15s" });
    await outputOf(beta, "bootstrap", "--backup", "latest");
    beta.startKeyValueMaster();
    await beta.untilRole("Primary");
    await until("the reader fails", () => reader.err.includes("HistoryReplaced"));
    expect((await reader.exited)[0]).toBe(1);
    expect(await beta.cli("changes", "--after", cursor, "--follow")).toMatchObject({
      code: 1,
      err: expect.stringContaining("CursorInvalid"),
    });
  },
);
