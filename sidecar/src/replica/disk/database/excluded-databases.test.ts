import { existsSync, readdirSync, readFileSync } from "node:fs";
import { mkdir, rename, rm } from "node:fs/promises";
import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import { NodeFileSystem } from "../../../base/system/node-file-system.ts";
import { databaseNames } from "../../../log/format/file-set.ts";
import { ModelDatabase } from "../../ship/testing/model-database.ts";
import { rowCount, World, type Member, type MemberOptions } from "../../testing/replica-world.ts";

const COLD = { continuesFileSet: true };
const HOT = { ...COLD, isRoleAware: true, exclude: ["state"] };

let world: World;
let primary: Member;
let journal: ModelDatabase;
let state: ModelDatabase;
/** A cold primary with the databases `db` and `state`. */
beforeEach(async () => {
  world = await World.open();
  ({ member: primary, database: journal } = await world.primary());
  primary.shipper?.recordMasterStart();
  await journal.reopen();
  state = await primary.create("state");
  await state.put(2);
  await state.flush();
  await state.put(1);
  await primary.checkpoint();
});
afterEach(() => world.close());

/** Stops the member, and returns one with other settings on the same directory. */
async function reconfigure(member: Member, options: MemberOptions): Promise<Member> {
  await member.die();
  return world.member(member.name, options);
}

async function follower(options: MemberOptions): Promise<Member> {
  const member = world.member("b", options);
  await member.follow();
  return member;
}

/** Returns the code of the error that keeps the member from taking over. */
async function refusal(member: Member): Promise<unknown> {
  const { reconciled, localReplica } = member;
  const fileSet = member.follower?.fileSet ?? (reconciled?.state === "Ahead" && reconciled.fileSet);
  if (fileSet === false) throw new Error(`${member.name} is not a standby`);
  const error = await localReplica.findExcludeError(fileSet);
  return error && "code" in error ? error.code : error;
}

const has = ({ directory }: Member, path: string): boolean => existsSync(`${directory}/${path}`);
const currentOf = ({ directory }: Member): string =>
  readFileSync(`${directory}/state/CURRENT`, "utf8");

/** The master builds its own `state`. Returns its CURRENT, which differs from that in the log. */
async function build(member: Member): Promise<string> {
  const built = await member.create("state");
  await built.put(7);
  await built.reopen();
  return currentOf(member);
}

/** Ways in which a hot standby gets its disk while the log has `state`. */
const disks: Readonly<Record<string, () => Promise<Member>>> = {
  "an empty disk": async () => world.member("b", HOT),
  "a cold standby's disk": async () => reconfigure(await follower(COLD), HOT),
  "a cold standby's disk in a pod": async () => {
    const cold = await follower(COLD);
    await mkdir(`${cold.directory}/state/LOCK`);
    return await reconfigure(cold, HOT);
  },
  "a disk on which the move was interrupted": async () => {
    const cold = await follower(COLD);
    const aside = `${cold.directory}/.metamaster/excluded/state`;
    await mkdir(aside, { recursive: true });
    await rename(`${cold.directory}/state/CURRENT`, `${aside}/CURRENT`);
    return await reconfigure(cold, HOT);
  },
  "a disk that has halted without the gate": async () => {
    const halted = await reconfigure(await follower(COLD), { exclude: ["state"] });
    await expect(halted.follow()).rejects.toMatchObject({ code: "DatabaseExcluded" });
    return await reconfigure(halted, HOT);
  },
  "a former primary's disk": async () => {
    const former = primary;
    await former.die();
    await state.flush();
    primary = world.member("c", COLD);
    await primary.lead();
    return await reconfigure(former, HOT);
  },
};

describe.each(Object.entries(disks))("a hot standby with %s", (_name, disk) => {
  test("drops the log's database only after its master has built one", async () => {
    const hot = await disk();
    await hot.follow();
    expect(has(hot, "state")).toBe(false);
    expect(hot.reconciled).not.toMatchObject({ how: "Repaired" });
    expect(await refusal(hot)).toBe("DatabaseExcluded");

    const built = await build(hot);
    await hot.restart();
    await hot.follow();
    expect(await refusal(hot)).toBeUndefined();

    await primary.die();
    await hot.lead();
    await hot.barrier();
    expect(databaseNames(hot.shipper!.fileSet)).toEqual(["db"]);
    expect(rowCount(await world.files())).toBe(30n);
    expect(currentOf(hot)).toBe(built);
    expect(has(hot, ".metamaster/quarantine")).toBe(false);

    await hot.restart();
    await hot.lead();
    expect(currentOf(hot)).toBe(built);
    expect(has(hot, ".metamaster/excluded")).toBe(false);
  });
});

test.each([
  ["without the gate", { exclude: ["state"] }],
  ["all databases", { ...HOT, exclude: ["state", "db"] }],
  ["only the WALs", { ...HOT, exclude: ["wals"] }],
  ["a database without its WALs", { ...HOT, exclude: ["split"] }],
])(
  "a member that excludes %s refuses to start, and moves no primary's file",
  async (_, options) => {
    const where = { path: `${primary.directory}/split`, walPath: `${primary.directory}/wals` };
    if (options.exclude.length === 1) {
      await (await ModelDatabase.create(new NodeFileSystem(), where)).put(1);
    }
    await primary.checkpoint();
    for (const member of [world.member("b", options), await reconfigure(primary, options)]) {
      await expect(member.reconcile()).rejects.toMatchObject({ code: "DatabaseExcluded" });
    }
    expect(has(primary, ".metamaster/excluded")).toBe(false);
  },
);

test("a standby that excludes the journal by mistake hides it, and doesn't take over", async () => {
  const wrong = await reconfigure(await follower(COLD), { ...HOT, exclude: ["db"] });
  await wrong.follow();
  expect([has(wrong, "db/CURRENT"), await refusal(wrong)]).toEqual([false, "DatabaseExcluded"]);

  const corrected = await reconfigure(wrong, HOT);
  await corrected.follow();
  expect(corrected.reconciled).toMatchObject({ how: "Followed" });
  expect(rowCount(await corrected.disk())).toBe(30n);
  expect(has(corrected, ".metamaster/quarantine")).toBe(false);
});

test("a copied directory without a state doesn't pass for one that the master built", async () => {
  const copy = await reconfigure(await follower(COLD), HOT);
  await rm(`${copy.directory}/.metamaster`, { recursive: true });
  await copy.follow();
  expect([has(copy, "state/CURRENT"), await refusal(copy)]).toEqual([false, "DatabaseExcluded"]);
});

test("a primary that excludes the journal by mistake keeps its last writes", async () => {
  await primary.die();
  await journal.put(5);
  const wrong = await reconfigure(primary, { ...HOT, exclude: ["db"] });
  await wrong.reconcile();
  expect(await refusal(wrong)).toBe("DatabaseExcluded");

  const corrected = await reconfigure(wrong, COLD);
  await corrected.lead();
  await corrected.barrier();
  expect(rowCount(await world.files())).toBe(35n);
});

test.each([1, 2, 3])("a primary keeps its last writes if it dies at move %i back", async (nth) => {
  await primary.die();
  await journal.put(5);
  const wrong = await reconfigure(primary, { ...HOT, exclude: ["db"] });
  await wrong.reconcile();

  let moves = 0;
  class DyingFileSystem extends NodeFileSystem {
    override async rename(from: string, to: string): Promise<void> {
      if (from.includes("/excluded/") && moves++ === nth) throw new Error("died");
      await super.rename(from, to);
    }
  }
  const dying = await reconfigure(wrong, { ...COLD, fs: new DyingFileSystem() });
  await expect(dying.reconcile()).rejects.toThrow("died");

  const corrected = await reconfigure(dying, COLD);
  await corrected.lead();
  await corrected.barrier();
  expect(rowCount(await world.files())).toBe(35n);
  expect(has(corrected, ".metamaster/quarantine")).toBe(false);
});

test("a standby that becomes cold gets the log's database, and quarantines its own", async () => {
  const hot = await follower(HOT);
  const built = await build(hot);
  const cold = await reconfigure(hot, COLD);
  await cold.follow();
  expect(cold.reconciled).toMatchObject({ how: "Followed" });
  expect(currentOf(cold)).toBe(currentOf(primary));
  const quarantine = `${cold.directory}/.metamaster/quarantine`;
  const [found] = readdirSync(quarantine);
  expect(readFileSync(`${quarantine}/${found}/files/state/CURRENT`, "utf8")).toBe(built);
});

describe("after a hot standby has dropped the database", () => {
  let hot: Member;
  let built: string;
  beforeEach(async () => {
    hot = await follower(HOT);
    built = await build(hot);
    await primary.die();
    await hot.lead();
    await hot.barrier();
  });

  test.each([
    ["cold", COLD],
    ["hot", HOT],
  ])("the former primary keeps no stale copy if it returns %s", async (_name, options) => {
    const former = await reconfigure(primary, options);
    await former.follow();
    expect(has(former, "state/CURRENT")).toBe(false);
    expect(has(former, ".metamaster/excluded")).toBe(false);
    expect(has(former, ".metamaster/quarantine")).toBe(false);
    expect(await refusal(former)).toBeUndefined();
  });

  test("it keeps its own database if it restarts cold as primary", async () => {
    const cold = await reconfigure(hot, COLD);
    await cold.lead();
    expect(currentOf(cold)).toBe(built);
  });

  test("it keeps no stale copy if it is rolled back as a standby", async () => {
    await hot.die();
    await primary.restart();
    await primary.lead();
    const cold = await reconfigure(hot, COLD);
    await cold.follow();
    expect(has(cold, "state/CURRENT")).toBe(false);
    expect(has(cold, ".metamaster/excluded")).toBe(false);
  });
});
