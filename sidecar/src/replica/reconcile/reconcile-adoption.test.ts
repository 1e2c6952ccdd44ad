import { rm, writeFile } from "node:fs/promises";
import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import { BEGINNINGS } from "../testing/beginnings.ts";
import { codeOf } from "../../base/testing/error-code.ts";
import { EMPTY_FILE_SET } from "../../log/format/file-set.ts";
import type { ModelDatabase } from "../ship/testing/model-database.ts";
import { loseWal } from "../testing/lost-wal.ts";
import { rowCount, World, type Member } from "../testing/replica-world.ts";

let world: World;
let member: Member;
let database: ModelDatabase;
beforeEach(async () => {
  world = await World.open();
  ({ member, database } = await withData("a", "Adopt"));
});
afterEach(() => world.close());

/** A member with ten rows that MetaMaster doesn't know. */
async function withData(
  name: string,
  bootstrap: "New" | "Adopt",
): Promise<{ member: Member; database: ModelDatabase }> {
  const made = world.member(name, { config: { beginning: BEGINNINGS[bootstrap] } });
  const data = await made.create();
  await data.put(10);
  return { member: made, database: data };
}

/** The process claims, and dies before it saves the state. */
async function claimAndDie(): Promise<void> {
  expect(await member.reconcile()).toEqual({ state: "Adoptable", fileSet: EMPTY_FILE_SET });
  await member.claim(EMPTY_FILE_SET.position, 1);
  await member.restart();
}

/** The process claims again, and saves the state. */
async function claimAndSave(): Promise<void> {
  const found = await member.reconcile();
  if (found.state !== "Adoptable") throw new Error(found.state);
  const { position } = await member.claim(found.fileSet.position, 2);
  await member.localReplica.prepareAhead(found.fileSet, position, 2, new AbortController().signal);
}

describe("an interrupted adoption", () => {
  test("continues after a crash right after the claim", async () => {
    await claimAndDie();
    expect(await member.reconcile()).toMatchObject({
      state: "Adoptable",
      fileSet: { epoch: 1, claims: [0], position: { slot: 0 } },
    });
    await member.lead();
    expect(rowCount(await world.files())).toBe(10n);
  });

  test("continues after a crash before the first checkpoint", async () => {
    await claimAndDie();
    await claimAndSave();
    await member.restart();
    expect(await member.reconcile()).toMatchObject({ state: "Ahead", fileSet: { epoch: 2 } });
    await member.lead();
    expect(rowCount(await world.files())).toBe(10n);
  });

  test("makes the databases of other members wait until there is something to compare them with", async () => {
    const adopting = await withData("b", "Adopt");
    const plain = await withData("c", "New");
    await writeFile(`${plain.member.directory}/db/IDENTITY`, "another");
    await claimAndDie();
    for (const other of [adopting.member, plain.member]) {
      expect(await codeOf(other.reconcile())).toBe("NotInHistory");
      expect(rowCount(await other.disk())).toBe(10n);
    }
    await member.lead();
    expect(await codeOf(plain.member.reconcile())).toBe("ForeignDatabase");
    expect(rowCount(await plain.member.disk())).toBe(10n);
    // It has the same IDENTITY.
    expect(await adopting.member.reconcile()).toMatchObject({
      state: "Following",
      how: "Repaired",
    });
  });

  test("keeps its databases if a member without data claims", async () => {
    await claimAndDie();
    await claimAndSave();
    const empty = world.member("e");
    await empty.lead();
    await member.restart();
    expect(await codeOf(member.reconcile())).toBe("NotInHistory");
    expect(rowCount(await member.disk())).toBe(10n);
    // That member then creates another database.
    await writeFile(`${member.directory}/db/IDENTITY`, "another");
    await empty.create();
    await empty.checkpoint();
    expect(await codeOf(member.reconcile())).toBe("ForeignDatabase");
    expect(rowCount(await member.disk())).toBe(10n);
  });

  test("ends if another member adopts the same database, and moves data that only this disk has to quarantine", async () => {
    const other = await withData("b", "Adopt");
    await claimAndDie();
    await claimAndSave();
    await database.put(4);
    const fileSet = {
      ...EMPTY_FILE_SET,
      position: (await world.entries()).at(-1)!.position,
      epoch: 2,
      claims: [0, 1],
    };
    const { position } = await other.member.claim(fileSet.position, 3);
    await other.member.localReplica.prepareAhead(
      fileSet,
      position,
      3,
      new AbortController().signal,
    );
    await member.restart();
    expect(await codeOf(member.reconcile())).toBe("NotInHistory");
    expect(rowCount(await member.disk())).toBe(14n);
    await other.member.restart();
    await other.member.lead();
    const reconciled = await member.reconcile();
    expect(reconciled).toMatchObject({
      state: "Following",
      how: "Rewound",
      quarantine: { databases: [{ records: 4 }] },
    });
    expect(rowCount(await member.disk())).toBe(10n);
  });

  test("is not repaired from an empty log after a power failure", async () => {
    const { position } = await member.claim(EMPTY_FILE_SET.position, 1);
    await member.localReplica.prepareAhead(
      EMPTY_FILE_SET,
      position,
      1,
      new AbortController().signal,
    );
    await loseWal(member, database);
    expect(await codeOf(member.reconcile())).toBe("AdoptionDamaged");
    expect(await member.fs.stat(`${member.directory}/.metamaster/quarantine`)).toBeUndefined();
    // The last WAL still has its rows.
    expect((await member.fs.stat(database.walFile))?.size).toBeGreaterThan(0);
  });
});

test("a member that lost its state before the first checkpoint keeps its databases", async () => {
  const first = world.member("n");
  await first.lead();
  // The sidecar dies first, so that it ships nothing.
  await first.die();
  const data = await first.create();
  await data.put(3);
  await rm(`${first.directory}/.metamaster`, { recursive: true });
  await first.restart();
  expect(await codeOf(first.reconcile())).toBe("NotInHistory");
  expect(rowCount(await first.disk())).toBe(3n);
});
