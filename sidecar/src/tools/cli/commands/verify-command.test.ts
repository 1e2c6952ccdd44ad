import { existsSync, mkdirSync, readdirSync, writeFileSync } from "node:fs";
import { afterAll, beforeAll, expect, test } from "@jest/globals";
import { StoredCluster } from "../testing/stored-cluster.ts";

let cluster: StoredCluster;
beforeAll(async () => {
  cluster = await StoredCluster.create();
  cluster.reset(false);
});
afterAll(() => cluster.world.close());

const withTypo = ["--set", "databases=[db, mtea]"];

test("verify names a configured database that is not in the log", async () => {
  expect(await cluster.cli("verify")).toMatchObject({ code: 0 });
  expect(await cluster.cli("verify", ...withTypo)).toEqual({
    code: 5,
    text: expect.stringMatching(/PROBLEM \S+mtea: the log has no database from there/),
  });
});

test("a restore of the newest state fails without that database, but restores the others", async () => {
  const target = cluster.path("case/newest");
  expect(await cluster.cli("restore", "--to", target, ...withTypo)).toEqual({
    code: 1,
    text: expect.stringContaining("error: The log has no database mtea."),
  });
  expect(existsSync(`${target}/db/CURRENT`)).toBe(true);
});

test("a restore of an earlier state succeeds without it, because it may be younger", async () => {
  const target = ["--to", cluster.path("case/early"), "--slot", String(cluster.end.slot - 1)];
  expect(await cluster.cli("restore", ...target, ...withTypo)).toEqual({
    code: 0,
    text: expect.stringContaining("early/db, up to sequence"),
  });
});

const restore = (name: string, ...more: string[]) =>
  cluster.cli("restore", "--to", cluster.path(`case/${name}`), ...more);

test("a restore prints the time that it has reached, and refuses the future", async () => {
  const [line = "", time = ""] =
    /slot \d+ \(epoch \d+, (\S+)\)/.exec((await restore("now")).text) ?? [];
  expect(time).toMatch(/Z$/);
  expect((await restore("then", "--time", time)).text).toContain(line);
  expect((await restore("ago", "--time", "1ms")).text).toContain(line);
  expect(await restore("later", "--time", "2999-01-01T00:00Z")).toEqual({
    code: 2,
    text: expect.stringContaining("--time is in the future"),
  });
});

test("a restore accepts a fresh volume, and keeps its lost+found", async () => {
  const volume = cluster.path("case/volume");
  mkdirSync(`${volume}/lost+found`, { recursive: true });
  expect(await cluster.cli("restore", "--to", volume)).toMatchObject({ code: 0 });
  expect(readdirSync(volume)).toEqual(expect.arrayContaining(["db", "lost+found"]));
});

test("verify --local leaves nothing in a directory that no member has used", async () => {
  const directory = cluster.path("case/unused");
  mkdirSync(directory, { recursive: true });
  expect(await cluster.cli("verify", "--local", "--set", `dataDirectory=${directory}`)).toEqual({
    code: 5,
    text: expect.stringContaining("StateMissing"),
  });
  expect(readdirSync(directory)).toEqual([]);
});

test("verify --local says what to do about a damaged file", async () => {
  const directory = cluster.path("standby");
  writeFileSync(`${directory}/db/CURRENT`, "damaged");
  expect(await cluster.cli("verify", "--local", "--set", `dataDirectory=${directory}`)).toEqual({
    code: 5,
    text: expect.stringMatching(/\(FileDiffers\)[^]*what to do: Let the member run/),
  });
});
