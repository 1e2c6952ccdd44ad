import {
  rename,
  appendFile,
  chmod,
  link,
  mkdir,
  readFile,
  readdir,
  stat,
  truncate,
  unlink,
  writeFile,
} from "node:fs/promises";
import { dirname } from "node:path";
import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import type { ModelDatabase } from "../ship/testing/model-database.ts";
import { differences, rowCount, World, type Member } from "../testing/replica-world.ts";

let world: World;
let primary: Member;
let database: ModelDatabase;
let standby: Member;
const local = (path: string): string => path.replace("/a/", "/b/");
beforeEach(async () => {
  world = await World.open();
  primary = world.member("a");
  await primary.lead();
  database = await primary.create();
  await database.put(10);
  await primary.checkpoint();
  await database.flush();
  await primary.checkpoint();
  // Records that span many blocks, and one that is larger than a block.
  for (let batch = 0; batch < 50; batch++) await database.put(20, 100);
  await database.put(1, 100_000);
  await primary.barrier();
  await primary.die();
  standby = world.member("b");
  await standby.follow();
});
afterEach(() => world.close());

async function prepareForOpen(member: Member): Promise<unknown> {
  const { follower } = member;
  if (follower === undefined) throw new Error("no follower");
  const { epoch } = follower.fileSet;
  const writer = await member.claim(follower.seen, epoch + 1);
  return await follower
    .prepareForOpen(writer.position, epoch + 1, new AbortController().signal)
    .catch((error: unknown) => error);
}

describe("prepareForOpen", () => {
  test("returns the file set at the claim and saves the new epoch", async () => {
    const fileSet = await prepareForOpen(standby);
    const claim = (await world.entries()).at(-1)!.position;
    expect(fileSet).toMatchObject({ position: claim, epoch: 2, claims: [0, claim.slot] });
    const state: unknown = JSON.parse(
      await readFile(`${standby.directory}/.metamaster/state.json`, "utf8"),
    );
    expect(state).toMatchObject({ role: "primary", epoch: 2, claim, runs: [standby.nonce] });
    expect(rowCount(await standby.disk())).toBe(1011n);
  });

  test.each([
    ["gives back a right that a directory has lost", 0o555, false],
    ["keeps the rights that a kubelet has added", 0o775, true],
  ])("%s", async (_name, mode, stays) => {
    const directory = dirname(local(database.manifestFile));
    const modeNow = async (): Promise<number> => (await stat(directory)).mode & 0o777;
    const before = await modeNow();
    await chmod(directory, mode);
    await prepareForOpen(standby);
    expect(await modeNow()).toBe(stays ? mode : before);
  });

  test("copies WALs and MANIFESTs with a second hard link, and removes old links", async () => {
    const links = `${standby.directory}/.metamaster/links/db`;
    await mkdir(links, { recursive: true });
    const wal = local(database.walFile);
    const manifest = local(database.manifestFile);
    await link(wal, `${links}/000001.log`);
    await link(manifest, `${world.root}/backup`);
    await prepareForOpen(standby);
    expect((await stat(wal)).nlink).toBe(1);
    expect((await stat(manifest)).nlink).toBe(1);
    await expect(readdir(links)).rejects.toThrow("ENOENT");
    expect(differences(await standby.disk(), await world.files())).toEqual([]);
    expect(await readFile(`${world.root}/backup`)).toEqual(await readFile(manifest));
  });

  test("removes other members' directories from OPTIONS", async () => {
    await standby.die();
    await primary.restart();
    await primary.lead();
    const name = (await readdir(`${primary.directory}/db`)).find((each) =>
      each.startsWith("OPTIONS"),
    );
    const options = `${primary.directory}/db/${name!}`;
    await writeFile(
      `${options}.dbtmp`,
      "[DBOptions]\n  wal_dir=/the/original\n  max_open_files=7\n",
    );
    await rename(`${options}.dbtmp`, options);
    await primary.checkpoint();
    await primary.die();
    await standby.follow();
    const path = `${standby.directory}/db/${name!}`;
    expect(await readFile(path, "utf8")).toContain("/the/original");
    await prepareForOpen(standby);
    expect(await readFile(path, "utf8")).toBe("[DBOptions]\n  wal_dir=\n  max_open_files=7\n");
  });

  test.each([
    ["track_and_verify_wals", ["000001.log"]],
    ["track_and_verify_wals_in_manifest", []],
  ])("a database with %s and no WAL in the log gets the WALs %j", async (option, wals) => {
    await standby.die();
    await primary.restart();
    await primary.lead();
    await database.flush();
    await writeFile(`${primary.directory}/db/OPTIONS-000099`, `[DBOptions]\n  ${option}=true\n`);
    await primary.checkpoint();
    await primary.die();
    await standby.follow();
    await prepareForOpen(standby);
    const names = await readdir(`${standby.directory}/db`);
    expect(names.filter((name) => name.endsWith(".log"))).toEqual(wals);
  });

  const holes: [string, (database: ModelDatabase) => Promise<void>, RegExp][] = [
    ["a WAL is missing", ({ walFile }) => unlink(local(walFile)), /000\d+\.log.* is missing/],
    [
      "a WAL is too short",
      ({ walFile }) => truncate(local(walFile), 1000),
      /has 1000 bytes, but \d+/,
    ],
    ["a WAL is too long", ({ walFile }) => appendFile(local(walFile), "x"), /has \d+ bytes/],
    ["a table is missing", ({ tableFiles }) => unlink(local(tableFiles[0]!)), /\.sst.* is missing/],
    ["a table is too short", ({ tableFiles }) => truncate(local(tableFiles[0]!), 3), /has 3 bytes/],
    [
      "the MANIFEST is missing",
      ({ manifestFile }) => unlink(local(manifestFile)),
      /MANIFEST-.* is missing/,
    ],
    [
      "CURRENT is missing",
      ({ path }) => unlink(`${local(`${path}/`)}CURRENT`),
      /CURRENT.* is missing/,
    ],
    [
      "CURRENT names another MANIFEST",
      ({ path }) => writeFile(`${local(`${path}/`)}CURRENT`, "MANIFEST-000099\n"),
      /CURRENT has other bytes/,
    ],
    [
      "there is an unknown WAL",
      ({ path }) => writeFile(`${local(`${path}/`)}999999.log`, "x"),
      /999999\.log does not belong to it/,
    ],
    [
      "there is an unknown MANIFEST",
      ({ path }) => writeFile(`${local(`${path}/`)}MANIFEST-999999`, "x"),
      /does not belong to it/,
    ],
    [
      "there is an unknown table",
      ({ path }) => writeFile(`${local(`${path}/`)}999999.sst`, "x"),
      /does not belong to it/,
    ],
  ];
  test.each(holes)("throws and names the file if %s", async (_what, damage, message) => {
    await damage(database);
    const error = await prepareForOpen(standby);
    expect(error).toMatchObject({ kind: "corrupt" });
    expect(String(error)).toMatch(message);
  });

  test("throws if the log itself ends in the middle of a record", async () => {
    const writer = await standby.claim(standby.follower!.seen, 2);
    const bytes = database.batch(1, 50);
    const name = database.walFile.slice(database.walFile.lastIndexOf("/") + 1);
    const { size } = await stat(local(database.walFile));
    await writer.append(
      {
        kind: "wal",
        operations: [
          {
            type: "append",
            file: `db/${name}`,
            offset: size,
            bytes: bytes.subarray(0, bytes.length - 3),
          },
        ],
        sequences: [],
        more: false,
      },
      new AbortController().signal,
    );
    await standby.catchUp();
    const claim = await standby.claim(standby.follower!.seen, 3);
    const error = await standby
      .follower!.prepareForOpen(claim.position, 3, new AbortController().signal)
      .catch((thrown: unknown) => thrown);
    expect(error).toMatchObject({ code: "ImageIncomplete", details: { offset: size } });
    expect(String(error)).toContain("in the middle of a record");
  });

  test("closes the follower", async () => {
    await prepareForOpen(standby);
    await expect(standby.follower!.poll(new AbortController().signal)).rejects.toMatchObject({
      code: "FollowerClosed",
    });
    await expect(standby.follower!.save()).rejects.toMatchObject({ code: "FollowerClosed" });
  });
});

describe("an open group", () => {
  test("takes effect at its last entry, even if it is larger than the memory limit, or never after a claim", async () => {
    const writer = await standby.claim(standby.follower!.seen, 2);
    await standby.catchUp();
    const { size } = await stat(local(database.walFile));
    const name = database.walFile.slice(database.walFile.lastIndexOf("/") + 1);
    const signal = new AbortController().signal;
    // More than the follower keeps in memory.
    const record = database.batch(1, 19 * 1024 * 1024);
    const step = 6 * 1024 * 1024;
    const send = async (from: number, to: number): Promise<void> => {
      const operations = [
        {
          type: "append" as const,
          file: `db/${name}`,
          offset: size + from,
          bytes: record.subarray(from, to),
        },
      ];
      await writer.append(
        { kind: "wal", operations, sequences: [], more: to < record.length },
        signal,
      );
    };
    for (let from = 0; from < record.length - step; from += step) {
      await send(from, from + step);
      await writer.append(
        { kind: "heartbeat", operations: [], sequences: [], more: false },
        signal,
      );
      await standby.catchUp();
      expect((await stat(local(database.walFile))).size).toBe(size);
      expect(standby.follower!.seen.slot).toBeGreaterThan(standby.follower!.fileSet.position.slot);
    }
    await standby.follower!.save();
    const late = world.member("late");
    await late.follow();
    await send(Math.floor((record.length - 1) / step) * step, record.length);
    await standby.catchUp();
    expect((await stat(local(database.walFile))).size).toBe(size + record.length);
    expect(differences(await standby.disk(), await world.files())).toEqual([]);
    await late.catchUp();
    expect(differences(await late.disk(), await world.files())).toEqual([]);
    const fresh = world.member("fresh");
    await fresh.follow();
    expect(differences(await fresh.disk(), await world.files())).toEqual([]);

    // The next group stays open.
    const more = database.batch(1, 1000);
    const operations = [
      {
        type: "append" as const,
        file: `db/${name}`,
        offset: size + record.length,
        bytes: more.subarray(0, 500),
      },
    ];
    await writer.append({ kind: "wal", operations, sequences: [], more: true }, signal);
    await standby.catchUp();
    expect(await prepareForOpen(standby)).toMatchObject({ epoch: 3 });
    expect((await stat(local(database.walFile))).size).toBe(size + record.length);
    const after = world.member("after");
    await after.follow();
    expect(differences(await after.disk(), await world.files())).toEqual([]);
  }, 60_000);
});
