import { globSync, lstatSync, readFileSync } from "node:fs";
import { mkdir, readdir, rename, rm, symlink, writeFile } from "node:fs/promises";
import { dirname } from "node:path";
import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import { removeUndoFiles } from "../disk/files/own-folders.ts";
import { markRestoring } from "../restore/restore.ts";
import { deadline, World, type Member } from "../testing/replica-world.ts";

let world: World;
beforeEach(async () => {
  world = await World.open();
});
afterEach(() => world.close());

async function put({ directory }: Member, path: string, text = `a person's ${path}`) {
  await mkdir(dirname(`${directory}/${path}`), { recursive: true });
  // A primary would ship the empty file if it came between the open and the write.
  await writeFile(`${world.root}/next`, text);
  await rename(`${world.root}/next`, `${directory}/${path}`);
}

/** The content of each file in quarantine, or `link`. */
function quarantined({ replica }: Member): string[] {
  return globSync(`${replica.folders.quarantine}/*/files/**`)
    .filter((path) => !lstatSync(path).isDirectory())
    .map((path) => (lstatSync(path).isFile() ? readFileSync(path, "utf8") : "link"))
    .toSorted();
}

/** What makes a standby compare its disk with the log. */
const EVENTS: Readonly<Record<string, (standby: Member) => Promise<unknown>>> = {
  "a restart": async () => undefined,
  "a repair": ({ directory }) => rm(`${directory}/db/${tableOf(directory)}`),
  "an interrupted restore": async ({ deps }) => {
    const found = await deps.store.read();
    if (found.found === "state") await deps.store.write({ ...found.state, role: "restoring" });
  },
};

function tableOf(directory: string): string {
  return globSync("*.sst", { cwd: `${directory}/db` }).toSorted()[0]!;
}

const PATHS = [
  "notes.txt",
  "notes/deep/rows.txt",
  "notes/LOG",
  "db/notes.txt",
  "db/000900.sst",
  "db/000901.log",
  "db/OPTIONS-000902",
];

describe.each(Object.keys(EVENTS))("after %s", (event) => {
  test("a standby moves a person's files to quarantine, and none of its own", async () => {
    const { member, database } = await world.primary();
    await put(member, "old/extra", "saved");
    await member.barrier();
    const standby = world.member("b");
    await standby.follow();
    // No saved state names these, and the log removes them again.
    await put(member, "brief/extra", "unsaved");
    await database.flush();
    await member.checkpoint();
    await standby.catchUp();
    for (const name of ["old", "brief"]) {
      await rm(`${member.directory}/${name}`, { recursive: true });
    }
    await database.put(3);
    await database.flush();
    await member.checkpoint();
    await standby.restart();
    for (const path of PATHS) await put(standby, path);
    await put(standby, "empty", "");
    await EVENTS[event]!(standby);
    await standby.follow();
    expect(quarantined(standby)).toEqual([
      "",
      ...PATHS.map((path) => `a person's ${path}`).toSorted(),
    ]);
    expect(standby.logged.has("warn", "and 7 more files")).toBe(true);
    expect(await world.differencesFromLog(standby)).toEqual([]);
  });
});

const OBSTACLES: Readonly<Record<string, readonly [(standby: Member) => Promise<void>, string[]]>> =
  {
    "a file": [(standby) => put(standby, "a/new", "mine"), ["mine"]],
    "the same file": [(standby) => put(standby, "a/new", "the log's"), []],
    "a folder": [(standby) => put(standby, "a/new/deep/rows", "mine"), ["mine"]],
    "a file in the place of its folder": [(standby) => put(standby, "a", "mine"), ["mine"]],
    "a link in the place of its folder": [
      ({ directory }) => symlink(`${world.root}/outside`, `${directory}/a`),
      ["link"],
    ],
  };

describe.each(["following", "restoring"])("while %s", (how) => {
  test.each(Object.keys(OBSTACLES))("a new file of the log doesn't destroy %s", async (name) => {
    const [place, expected] = OBSTACLES[name]!;
    const outside = world.member("outside");
    await put(outside, "new", "outside");
    const { member } = await world.primary();
    const standby = world.member("b");
    await standby.follow();
    await place(standby);
    await put(member, "a/new", "the log's");
    await member.barrier();
    if (how === "restoring") {
      await standby.restart();
      await EVENTS["a repair"]!(standby);
      await standby.follow();
    } else {
      await standby.catchUp();
    }
    expect(quarantined(standby)).toEqual(expected);
    expect(await world.differencesFromLog(standby)).toEqual([]);
    expect(await readdir(outside.directory)).toEqual(["new"]);
  });
});

test("a file whose name is not UTF-8 moves to quarantine with its directory", async () => {
  const { member } = await world.primary();
  const standby = world.member("b");
  await standby.follow();
  await mkdir(`${standby.directory}/a`);
  await writeFile(Buffer.from(`${standby.directory}/a/caf\u00E9`, "latin1"), "mine");
  await put(member, "a");
  await member.barrier();
  await standby.catchUp();
  const [folder] = globSync(`${standby.replica.folders.quarantine}/*/files/a`);
  expect(await readdir(folder!, "latin1")).toEqual(["caf\u00E9"]);
});

test("a person's file stays in a directory that the log removes", async () => {
  const { member } = await world.primary();
  await put(member, "a/extra");
  await member.barrier();
  const standby = world.member("b");
  const follower = await standby.follow();
  await put(standby, "a/LOG");
  await rm(`${member.directory}/a`, { recursive: true });
  await member.barrier();
  await standby.catchUp();
  await follower.save();
  expect(await readdir(`${standby.directory}/a`)).toEqual(["LOG"]);
});

test("an undo gives up the master's files, but not a person's", async () => {
  const { member } = await world.primary();
  await member.die();
  const { fileSet } = await world.member("b").follow();
  await put(member, "db/000900.sst", "an obsolete table");
  await put(member, "notes.txt", "mine");
  await markRestoring(member.deps, fileSet);
  await member.restart();
  await member.reconcile();
  expect(quarantined(member)).toEqual(["mine"]);
});

test("a directory that loses its state twice at one slot keeps the files of both times", async () => {
  await world.primary();
  const standby = world.member("b");
  await standby.follow();
  for (const text of ["first", "the second"]) {
    await standby.restart();
    await rm(standby.replica.folders.state);
    await put(standby, "notes.txt", text);
    await standby.localReplica.reconcile(deadline());
  }
  expect(quarantined(standby)).toEqual(["first", "the second"]);
});

test("a person's files in MetaMaster's folders stay, and stop no role", async () => {
  const folders = [
    "",
    "quarantine/",
    "staging/",
    "incoming/",
    "links/",
    "links/db/",
    "links/@extra/",
    "excluded/",
    "undo/",
  ];
  const names = [
    "rows.txt",
    "rescued/rows.txt",
    "2026/rows.txt",
    "20260101T000000Z-epoch1/files/rows.txt",
  ];
  const paths = folders.flatMap((folder) => names.map((name) => `.metamaster/${folder}${name}`));
  const { member, database } = await world.primary();
  const standby = world.member("b");
  await standby.follow();
  for (const each of [member, standby]) for (const path of paths) await put(each, path);
  await member.die();
  await database.put(7);
  await standby.lead();
  await standby.checkpoint();
  await member.restart();
  expect(await member.reconcile()).toMatchObject({ quarantine: { databases: [{ records: 7 }] } });
  await standby.die();
  await member.lead();
  await member.checkpoint();
  for (const { directory, fs, replica } of [member, standby]) {
    await removeUndoFiles(fs, replica.folders);
    for (const path of paths) {
      expect(readFileSync(`${directory}/${path}`, "utf8")).toBe(`a person's ${path}`);
    }
  }
});
