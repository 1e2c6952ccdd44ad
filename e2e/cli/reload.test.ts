import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, jest, test } from "@jest/globals";
import { sidecarSettings } from "../../operator/src/objects/sidecar-config.ts";
import { testCluster } from "../../operator/src/testing/test-cluster.ts";
import { until } from "../tools/wait.ts";
import { put } from "./key-value.ts";
import { TestCluster } from "./test-cluster.ts";

// sidecar/src/runtime/app/reloaded-settings.test.ts has the table of wrong values.
jest.setTimeout(120_000);

const cluster = new TestCluster();

test("a primary starts with a wrong setting, and obeys new ones without a restart", async () => {
  const file = join(cluster.root, "settings.json");
  const usual = sidecarSettings(testCluster().spec);
  const wrong = { ...usual, "retention.window": "soon", "logging.level": "Warn" };
  writeFileSync(file, JSON.stringify(wrong));
  const more = `settingsFile: ${file}`;
  const alpha = await cluster.start("alpha", "Primary", { more, lease: "30s" });
  await alpha.untilLogs(/Can't apply retention.window: .*deletes nothing/);
  await alpha.untilProblem("Files", "ReloadFailed", /Can't apply retention.window/);
  expect(alpha.output).not.toContain('"level":"info"');

  const settings = { ...usual, "checkpoint.interval": "1s" };
  writeFileSync(file, JSON.stringify(settings));
  await alpha.untilLogs("The problem has ended: Files (ReloadFailed)");
  await until("a checkpoint is due", async () => {
    await put(await alpha.masterUrl(), "row", "1");
    const metrics = await (await fetch(`${alpha.url}/metrics`)).text();
    return /^metamaster_checkpoints_total\{.*reason="Interval".*\} [1-9]/m.test(metrics);
  });
  expect(await alpha.status()).toMatchObject({ settings, epoch: 1, masterRestarts: 0 });
});
