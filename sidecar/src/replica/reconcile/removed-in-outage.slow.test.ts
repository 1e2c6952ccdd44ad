import {
  cpSync,
  existsSync,
  readdirSync,
  renameSync,
  rmSync,
  truncateSync,
  writeFileSync,
} from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import { untilAborted } from "../../base/concurrency/scope.ts";
import { databaseNames } from "../../log/format/image-state.ts";
import type { ModelDatabase } from "../ship/testing/model-database.ts";
import { deadline, World, type Member } from "../testing/replica-world.ts";

// The rule: the next term ships what the running master has removed, and repairs any other loss.

/** The primary looks for removals several times in this time. */
const CHECKS_MS = 1000;

let world: World;
let primary: Member;
let main: ModelDatabase;
let shard: ModelDatabase;
/** So many more entries are stored. The put after them gets no answer. */
let entriesLeft: number;
let storesWithoutAnswer: boolean;
/** The put that hangs goes on when this resolves. */
let bucketReturns: PromiseWithResolvers<void>;

beforeEach(async () => {
  world = await World.open();
  ({ member: primary, database: main } = await world.primary());
  primary.shipper?.recordMasterStart();
  await main.reopen();
  shard = await primary.create("s");
  await shard.put(2);
  await primary.checkpoint();
  entriesLeft = Infinity;
  storesWithoutAnswer = false;
  bucketReturns = Promise.withResolvers();
  const put = world.bucket.putIfAbsent.bind(world.bucket);
  world.bucket.putIfAbsent = async (key, bytes, call) => {
    if (!key.startsWith("log/") || entriesLeft-- > 0) return await put(key, bytes, call);
    if (storesWithoutAnswer) await put(key, bytes, call);
    await untilAborted(bucketReturns.promise, call.signal!);
    return await put(key, bytes, call);
  };
});
afterEach(() => world.close());

const remove = (): void => rmSync(shard.path, { recursive: true, force: true });

async function until(isDone: () => boolean | undefined): Promise<void> {
  const signal = deadline();
  while (isDone() !== true) await sleep(20, undefined, { signal });
}

const noted = (): string | undefined => primary.shipper?.removedDatabases.get("s");

async function stallRounds(): Promise<void> {
  entriesLeft = 0;
  for (let entry = 0; entry < 4; entry++) await Promise.all([main.put(1), sleep(100)]);
}

async function replace(megabytes = 0, identity = "next"): Promise<void> {
  const next = await primary.create("../next");
  writeFileSync(`${next.path}/IDENTITY`, identity);
  writeFileSync(`${next.path}/LOCK`, "");
  await next.put(1);
  for (let row = 0; row < megabytes; row++) await next.put(1, 1e6);
  remove();
  renameSync(next.path, shard.path);
}

/** Replaces the database once for each IDENTITY, and gives the primary time to see each one. */
async function replaceInTurn(identities: readonly string[]): Promise<void> {
  for (const identity of identities) {
    await replace(0, identity);
    await sleep(CHECKS_MS);
  }
}

async function endTerm(): Promise<void> {
  await primary.die();
  entriesLeft = Infinity;
}

/** Lets the bucket store the put that hangs, and then `moreEntries` further entries. */
function endOutage(moreEntries = Infinity): void {
  entriesLeft = moreEntries;
  bucketReturns.resolve();
  bucketReturns = Promise.withResolvers();
}

async function expectRepair(): Promise<void> {
  expect(await primary.reconcile()).toMatchObject({ state: "Following", how: "Repaired" });
  await primary.lead();
  expect(databaseNames(primary.shipper!.image)).toEqual(["db", "s"]);
}

async function identityInLog(): Promise<string> {
  return Buffer.from((await world.files()).get("s/IDENTITY") ?? []).toString();
}

/** Expects that the primary keeps its disk, and ships the database with this IDENTITY. */
async function expectShipped(identity: string): Promise<void> {
  expect(await primary.reconcile()).toMatchObject({ state: "Ahead" });
  await primary.lead((await world.entries()).at(-1)?.position);
  expect(await identityInLog()).toBe(identity);
}

const replacements: Readonly<Record<string, () => Promise<void>>> = {
  "while the rounds wait": async () => {
    await stallRounds();
    await replace();
    await until(() => Boolean(noted()));
  },
  "in a group of which the bucket has a part": async () => {
    entriesLeft = 1;
    await replace(24);
    await until(() => entriesLeft < 0);
  },
  "in a group whose answer is lost": async () => {
    entriesLeft = 0;
    storesWithoutAnswer = true;
    await replace();
    await until(() => entriesLeft < 0);
    await sleep(CHECKS_MS);
  },
  "before the outage": async () => {
    await replace();
    await primary.checkpoint();
    expect(noted()).toBeUndefined();
  },
};

describe.each(Object.entries(replacements))("a database that is replaced %s", (_, happen) => {
  beforeEach(async () => {
    await happen();
    await endTerm();
  });

  test("is no damage", () => expectShipped("next"));

  test("is repaired if it is lost after the term", async () => {
    remove();
    await expectRepair();
  });
});

/** How the primary learns of the first replacement. The bucket gets nothing of it. */
const firstReplacements: Readonly<Record<string, () => Promise<void>>> = {
  "without a cut": () => stallRounds().then(() => replace()),
  "in a cut": async () => {
    entriesLeft = 0;
    await replace();
  },
};

/** From now on, the master keeps holding a database's LOCK after the database is removed. */
function keepRemovedDatabasesOpen(): void {
  primary.isLocked = (path) => existsSync(path);
}

const lossesOfReplacement: Readonly<Record<string, () => Promise<void>>> = {
  "is removed while it is open": async () => {
    keepRemovedDatabasesOpen();
    remove();
  },
  "is swapped while it is open": async () => {
    keepRemovedDatabasesOpen();
    await replace(0, "second");
  },
  "is removed while it is open, and the master then begins an empty one": async () => {
    const { isLocked } = primary;
    keepRemovedDatabasesOpen();
    remove();
    await sleep(CHECKS_MS);
    primary.isLocked = isLocked;
    await replace(0, "second");
  },
  "is removed while it is open, in a master without another open database": async () => {
    primary.isLocked = (path) => path.includes("/.metamaster/") && existsSync(path);
    remove();
    await sleep(CHECKS_MS);
  },
};

describe.each(Object.entries(firstReplacements))("a replacement that is seen %s", (_, happen) => {
  beforeEach(async () => {
    await happen();
    await until(() => Boolean(noted()));
    await sleep(CHECKS_MS);
  });

  test("is no damage if the master replaces it again", async () => {
    await replaceInTurn(["second", "third"]);
    await endTerm();
    await expectShipped("third");
  });

  test("is no damage if the master removes it", async () => {
    remove();
    await sleep(CHECKS_MS);
    await endTerm();
    expect(await primary.reconcile()).toMatchObject({ state: "Ahead" });
    await primary.lead();
    expect(databaseNames(primary.shipper!.image)).toEqual(["db"]);
  });

  test.each(Object.entries(lossesOfReplacement))("is repaired if it %s", async (_loss, lose) => {
    await lose();
    await sleep(CHECKS_MS);
    await endTerm();
    await expectRepair();
  });

  test("is shipped if the master replaces it again, and the bucket returns in time", async () => {
    await replaceInTurn(["second"]);
    endOutage();
    await primary.barrier();
    expect(await identityInLog()).toBe("second");
  });

  test.each(Object.entries(lossesOfReplacement))(
    "is repaired if it %s, and the bucket returns in time",
    async (_loss, lose) => {
      await lose();
      await sleep(CHECKS_MS);
      endOutage();
      await until(() => primary.damage.error !== undefined);
      await endTerm();
      await expectRepair();
      expect(await identityInLog()).not.toBe("second");
    },
  );
});

test("a database is no damage if the master creates it again after its removal was cut", async () => {
  entriesLeft = 0;
  remove();
  await until(() => noted() === "");
  await sleep(CHECKS_MS);
  await stallRounds();
  await replaceInTurn(["first", "second"]);
  await endTerm();
  await expectShipped("second");
});

test("a copy that gets its IDENTITY only when the master opens it is no damage", async () => {
  await stallRounds();
  const copy = await primary.create("../copy");
  rmSync(`${copy.path}/IDENTITY`);
  remove();
  renameSync(copy.path, shard.path);
  for (const name of ["LOCK", "IDENTITY"]) {
    await sleep(CHECKS_MS);
    writeFileSync(`${shard.path}/${name}`, "copy");
  }
  await sleep(CHECKS_MS);
  await endTerm();
  await expectShipped("copy");
});

test("a second replacement is no damage if the bucket returns only to store the first", async () => {
  entriesLeft = 0;
  await replaceInTurn(["first", "second"]);

  endOutage(0);
  await until(() => entriesLeft < 0);
  await sleep(CHECKS_MS);
  expect(await identityInLog()).toBe("first");
  await endTerm();
  await expectShipped("second");
});

test("a removed database is no damage at a restart of the master, or in the next term", async () => {
  await stallRounds();
  remove();
  await until(() => noted() === "");
  await primary.localReplica.checkBeforeRestart(primary.shipper!.image, false, deadline());
  await endTerm();
  await primary.lead();
  expect(databaseNames(primary.shipper!.image)).toEqual(["db"]);
});

test.each([false, true])(
  "a loss after the master's stop is repaired (an older copy: %s)",
  async (hasCopy) => {
    cpSync(shard.path, `${world.root}/copy`, { recursive: true });
    await shard.put(5);
    await primary.barrier();
    await stallRounds();
    const finishing = primary.shipper?.finish(deadline(), true).catch(() => undefined);
    await sleep(CHECKS_MS);
    remove();
    if (hasCopy) renameSync(`${world.root}/copy`, shard.path);
    await sleep(CHECKS_MS);
    await Promise.all([endTerm(), finishing]);
    await expectRepair();
  },
);

test("a database that was away for a while is repaired if it is lost after the term", async () => {
  await stallRounds();
  renameSync(shard.path, `${world.root}/away`);
  await until(() => noted() === "");
  renameSync(`${world.root}/away`, shard.path);
  await until(() => noted() !== "");
  await endTerm();
  remove();
  await expectRepair();
});

test("a replacement that the bucket has stored is repaired if it loses its WAL", async () => {
  await replacements["in a group whose answer is lost"]?.();
  await endTerm();
  for (const name of readdirSync(shard.path)) {
    if (name.endsWith(".log")) truncateSync(`${shard.path}/${name}`);
  }
  await expectRepair();
});

test("a database that has lost only some files during the outage is repaired", async () => {
  await stallRounds();
  rmSync(`${shard.path}/IDENTITY`);
  await sleep(CHECKS_MS);
  await endTerm();
  truncateSync(shard.walFile);
  await expectRepair();
});
