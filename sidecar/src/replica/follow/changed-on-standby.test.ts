import { randomBytes } from "node:crypto";
import {
  closeSync,
  existsSync,
  globSync,
  mkdirSync,
  openSync,
  readFileSync,
  renameSync,
  utimesSync,
  writeFileSync,
  writeSync,
} from "node:fs";
import { dirname } from "node:path";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { MIB } from "../../log/format/entry.ts";
import { deadline, World, type Member } from "../testing/replica-world.ts";

let world: World;
let primary: Member;
let standby: Member;

beforeEach(async () => {
  world = await World.open();
  ({ member: primary } = await world.primary());
  writeFileSync(`${primary.directory}/small`, "content");
  writeFileSync(`${primary.directory}/large`, randomBytes(6 * MIB));
  writeFileSync(`${primary.directory}/000099.sst`, randomBytes(6 * MIB));
  await primary.checkpoint();
  standby = world.member("b", { exclude: ["own"] });
  await standby.follow();
});
afterEach(() => world.close());

/** Claims the next epoch with the standby's running follower, without comparing the disk first. */
async function takeOver(): Promise<void> {
  await primary.die();
  await standby.catchUp();
  const { seen, fileSet } = standby.follower!;
  const { position, epoch } = await standby.claim(seen, fileSet.epoch + 1);
  await standby.follower!.prepareForOpen(position, epoch, deadline());
}

/** Flips one byte of a file in place. */
function flip(path: string, offset: number): void {
  const byte = readFileSync(path)[offset]!;
  const file = openSync(path, "r+");
  writeSync(file, Uint8Array.of(byte ^ 1), 0, 1, offset);
  closeSync(file);
}

/** Flips a byte on the standby. The file gets a new time even if the kernel's clock is coarse. */
function change(name: string): void {
  flip(`${standby.directory}/${name}`, 3);
  utimesSync(`${standby.directory}/${name}`, 1000, 1000);
}

/** Puts another file of the same size in the place of a large file on the standby. */
function replace(name: string): void {
  writeFileSync(`${world.root}/next`, randomBytes(6 * MIB));
  renameSync(`${world.root}/next`, `${standby.directory}/${name}`);
}

/** Lets the standby apply a change of the primary to another part of the large file. */
async function patch(): Promise<void> {
  flip(`${primary.directory}/large`, 5 * MIB);
  await primary.checkpoint();
  await standby.catchUp();
}

test.each(["notes.txt", "notes/deep/rows.txt", "db/notes.txt", "other/CURRENT"])(
  "a takeover moves the stray file %s to quarantine, and keeps excluded files",
  async (path) => {
    const local = `${standby.directory}/${path}`;
    mkdirSync(dirname(local), { recursive: true });
    writeFileSync(local, "a person's");
    writeFileSync(`${standby.directory}/own`, "this machine's");
    await takeOver();

    expect(existsSync(local)).toBe(false);
    const moved = globSync(`${standby.replica.folders.quarantine}/*/files/${path}`);
    expect(moved.map((each) => readFileSync(each, "utf8"))).toEqual(["a person's"]);
    expect(await world.differencesFromLog(standby)).toEqual(["@extra/own: only left"]);
  },
);

const changes: Readonly<Record<string, readonly (() => unknown)[]>> = {
  "a small file is changed": [() => change("small")],
  "a large file is changed": [() => change("large")],
  "a large file is replaced": [() => replace("large")],
  "a table outside the databases is replaced": [() => replace("000099.sst")],
  "a large file is changed before a patch": [() => change("large"), patch],
  "a large file is changed after a patch": [patch, () => change("large")],
  "a large file is changed between two patches": [patch, () => change("large"), patch],
  "a large file is changed before two saves": [
    () => change("large"),
    patch,
    () => standby.follower!.save(),
    patch,
  ],
};

/** Makes the time for reading unchanged files run out at once, as it does on a large disk. */
function exhaustReadingTime(): void {
  let nowMs = world.clock.monotonicMs();
  world.clock.monotonicMs = () => (nowMs += 300);
}

test.each(Object.entries(changes))("a takeover is refused if %s", async (_, steps) => {
  for (const step of steps) await step();
  await primary.die();
  exhaustReadingTime();
  await expect(takeOver()).rejects.toMatchObject({ code: "LocalDamaged" });
});

test("a file that only the standby has patched needs no reading at a takeover", async () => {
  await patch();
  await patch();
  await standby.follower!.save();
  const found = await standby.deps.store.read();
  expect(found.found === "state" && found.state.identities.has("@extra/large")).toBe(true);
});
