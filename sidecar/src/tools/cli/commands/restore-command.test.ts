import { mkdirSync, readdirSync, symlinkSync } from "node:fs";
import { afterAll, beforeAll, beforeEach, expect, test } from "@jest/globals";
import { StoredCluster } from "../testing/stored-cluster.ts";

let cluster: StoredCluster;
beforeAll(async () => {
  cluster = await StoredCluster.create();
});
beforeEach(() => {
  cluster.reset(false);
  mkdirSync(cluster.path("case/volume/data"), { recursive: true });
  symlinkSync("volume", cluster.path("case/link"));
});
afterAll(() => cluster.world.close());

/** Two names of the same folder. */
const NAMES = ["volume", "link"];
const cells = NAMES.flatMap((data) =>
  NAMES.flatMap((target) =>
    ["", "/data", "/data/copy"].map((below) => [target + below, `${data}/data`] as const),
  ),
);

test.each(cells)("a restore to %s is refused if the data is in %s", async (target, data) => {
  const to = cluster.path(`case/${target}`);
  const setting = `dataDirectory=${cluster.path(`case/${data}`)}`;
  const { code, text } = await cluster.cli("restore", "--to", to, "--set", setting);
  expect(text).toContain("it overlaps with the member's data directory");
  expect(code).not.toBe(0);
  expect(readdirSync(cluster.path("case/volume/data"))).toEqual([]);
});
