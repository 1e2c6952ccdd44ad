import { randomBytes } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, jest, test } from "@jest/globals";
import { TestCluster } from "./test-cluster.ts";

jest.setTimeout(180_000);

const cluster = new TestCluster();

test("in a store that has no byte left, `backup create` keeps recent backups and `backup delete` frees space", async () => {
  const disk = cluster.smallDisk(join(cluster.root, "backups"), 5);
  const more = `backup: { bucket: { url: "file://${disk.path}" }, keep: { daily: 0, weekly: 0, monthly: 0 } }`;
  const alpha = await cluster.start("alpha", "Primary", { more, lease: "30s" });
  const run = async (...args: string[]): Promise<Record<string, unknown>> => {
    const { code, out, err } = await alpha.cli(...args, "-o", "json");
    expect([code, err]).toEqual([0, expect.any(String)]);
    return JSON.parse(out) as Record<string, unknown>;
  };
  const backUp = async (): Promise<Record<string, unknown>> => {
    writeFileSync(join(alpha.data, "extra"), randomBytes(1 << 20));
    await run("checkpoint");
    return await run("backup", "create");
  };
  await alpha.masterUrl();
  const ids = [(await backUp())["id"], (await backUp())["id"]];
  const third = await backUp();
  disk.fill();
  writeFileSync(join(alpha.data, "extra"), randomBytes(1 << 20));
  await run("checkpoint");
  expect((await alpha.cli("backup", "create")).err).toMatch(/No backup was made.*backup delete/s);
  const backups = [...ids, third["id"]].map((id) => ({ id }));
  expect(await run("backup", "list")).toMatchObject({ backups });
  for (const id of ids) await run("backup", "delete", String(id));
  await backUp();
  disk.fill();
  expect((await run("backup", "delete", String(third["id"])))["freedBytes"]).toBeGreaterThanOrEqual(
    1 << 20,
  );
  await run("backup", "verify");
  expect((await alpha.cli("backup", "create", "--slot=1")).err).toContain("--slot needs --name");
});
