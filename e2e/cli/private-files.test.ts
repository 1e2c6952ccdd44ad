import { execFileSync } from "node:child_process";
import { chmodSync, chownSync, mkdirSync, readdirSync, statSync } from "node:fs";
import { dirname, join } from "node:path";
import { expect, test } from "@jest/globals";
import { listKeys, put } from "./key-value.ts";
import type { MemberProcess } from "./member-process.ts";
import { TestCluster } from "./test-cluster.ts";

const testAsRoot = process.getuid?.() === 0 ? test : test.skip;
const cluster = new TestCluster();

/** Lists the files below `path` that every user can reach and read. */
function publicFiles(path: string): string[] {
  const found = statSync(path, { throwIfNoEntry: false });
  if (found?.isDirectory() !== true) return found?.isFile() && found.mode & 0o004 ? [path] : [];
  if ((found.mode & 0o001) === 0) return [];
  return readdirSync(path).flatMap((name) => publicFiles(join(path, name)));
}

test("no copy of a private data directory is readable by other users", async () => {
  const at = (name: string): string => join(cluster.root, name);
  const more = `backup: { bucket: { url: "file://${at("backups")}" } }`;
  const primary = cluster.member("alpha", { more });
  for (const name of ["backups", "prepared"]) mkdirSync(at(name));
  for (const name of ["bucket", "backups", "prepared"]) chmodSync(at(name), 0o755);
  mkdirSync(primary.data, { mode: 0o700 });
  primary.startKeyValueMaster();
  await put(await primary.masterUrl(), "row", "value");
  const standby = await cluster.start("beta", "Standby");

  for (const command of [
    ["backup", "create"],
    ["restore", "--to", at("restored")],
    ["restore", "--to", at("prepared"), "--backup", "latest"],
  ]) {
    expect(await primary.cli(...command)).toMatchObject({ code: 0 });
  }
  const copies = [standby.data, ...["bucket", "backups", "restored", "prepared"].map(at)];
  expect(copies.filter((path) => readdirSync(path).length === 0)).toEqual([]);
  expect(copies.flatMap(publicFiles)).toEqual([]);
});

test("a private database in a public data directory has no readable copy there", async () => {
  const primary = cluster.member("alpha");
  mkdirSync(primary.data, { mode: 0o755 });
  mkdirSync(primary.database, { mode: 0o700 });
  primary.startKeyValueMaster();
  await put(await primary.masterUrl(), "row", "value");
  const standby = await cluster.start("beta", "Standby");

  for (const { data } of [primary, standby]) {
    const own = join(data, ".metamaster");
    const readable = publicFiles(data).filter((path) => dirname(path) !== own);
    expect(readable).toEqual([]);
    const openFolders = ["links", "incoming", "staging"].filter(
      (name) => (statSync(join(own, name), { throwIfNoEntry: false })?.mode ?? 0) & 0o077,
    );
    expect(openFolders).toEqual([]);
  }
});

testAsRoot("members of different users share a folder through its group", async () => {
  const GROUP = 990;
  const start = (name: string, uid: number): MemberProcess => {
    const member = cluster.member(name, { lease: "10s" });
    execFileSync("chown", ["-R", `${uid}:${uid}`, member.directory]);
    // The capability lets the user run the program in root's home directory, but write nowhere.
    const mayRead = ["--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search"];
    const identity = [`--reuid=${uid}`, `--regid=${uid}`, `--groups=${GROUP}`];
    member.startKeyValueMaster(["setpriv", ...identity, ...mayRead]);
    return member;
  };
  const bucket = join(cluster.root, "bucket");
  mkdirSync(bucket);
  chownSync(bucket, 0, GROUP);
  chmodSync(bucket, 0o775);
  chmodSync(cluster.root, 0o755);

  const primary = start("alpha", 991);
  await put(await primary.masterUrl(), "first", "value");
  const standby = start("beta", 992);
  await standby.untilRole("Standby");
  await primary.stop();
  await put(await standby.masterUrl(), "second", "value");
  expect(await listKeys(await standby.masterUrl())).toEqual(["first", "second"]);
  await standby.stop();

  const unshared = ["!", "-group", String(GROUP), "-o", "!", "-perm", "-g=r"];
  expect(execFileSync("find", [bucket, ...unshared], { encoding: "utf8" })).toBe("");
  expect(publicFiles(bucket)).toEqual([]);
});
