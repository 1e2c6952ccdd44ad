import { existsSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { untilAborted } from "../../base/concurrency/scope.ts";
import { databaseNames } from "../../log/format/file-set.ts";
import type { ModelDatabase } from "../ship/testing/model-database.ts";
import { deadline, World, type Member } from "../testing/replica-world.ts";

// The rule: only a cut that the bucket has stored changes the set of databases. If the term ends
// before that, the primary repairs its disk.

/** The primary looks at the LOCK files several times in this time. */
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

async function stallRounds(): Promise<void> {
  entriesLeft = 0;
  for (let entry = 0; entry < 4; entry++) await Promise.all([main.put(1), sleep(100)]);
}

async function replace(megabytes = 0): Promise<void> {
  const next = await primary.create("../next");
  writeFileSync(`${next.path}/IDENTITY`, "next");
  writeFileSync(`${next.path}/LOCK`, "");
  await next.put(1);
  for (let row = 0; row < megabytes; row++) await next.put(1, 1e6);
  remove();
  renameSync(next.path, shard.path);
}

async function endTerm(): Promise<void> {
  await primary.die();
  entriesLeft = Infinity;
}

function endOutage(): void {
  entriesLeft = Infinity;
  bucketReturns.resolve();
}

async function expectRepair(): Promise<void> {
  expect(await primary.reconcile()).toMatchObject({ state: "Following", how: "Repaired" });
  await primary.lead();
  expect(databaseNames(primary.shipper!.fileSet)).toEqual(["db", "s"]);
}

async function identityInLog(): Promise<string> {
  return Buffer.from((await world.files()).get("s/IDENTITY") ?? []).toString();
}

const changes: Readonly<Record<string, () => Promise<void> | void>> = {
  removed: remove,
  replaced: replace,
  renamed: () => renameSync(shard.path, `${shard.path}2`),
};
/** How the bucket comes to lack the change. */
const outages: Readonly<Record<string, () => Promise<void> | void>> = {
  "while the rounds wait": stallRounds,
  "in a cut that is not stored": () => void (entriesLeft = 0),
};
const cells = Object.keys(changes).flatMap((what) =>
  Object.keys(outages).map((when) => [what, when] as const),
);

test.each(cells)("a database that is %s %s is repaired in the next term", async (what, when) => {
  await outages[when]?.();
  await changes[what]?.();
  await sleep(CHECKS_MS);
  await endTerm();
  await expectRepair();
  expect(await identityInLog()).not.toBe("next");
});

test.each(Object.keys(outages))(
  "a database that is replaced %s is shipped if the bucket returns in time",
  async (when) => {
    await outages[when]?.();
    await replace();
    await sleep(CHECKS_MS);
    endOutage();
    await primary.barrier();
    expect(await identityInLog()).toBe("next");
  },
);

test("a replacement of which the bucket has a part is repaired in the next term", async () => {
  entriesLeft = 1;
  await replace(24);
  await until(() => entriesLeft < 0);
  await endTerm();
  await expectRepair();
  expect(await identityInLog()).not.toBe("next");
});

test("a replacement stays if only the bucket's response was lost", async () => {
  entriesLeft = 0;
  storesWithoutAnswer = true;
  await replace();
  await until(() => entriesLeft < 0);
  await sleep(CHECKS_MS);
  await endTerm();
  expect(await primary.reconcile()).toMatchObject({ state: "Ahead" });
  await primary.lead((await world.entries()).at(-1)?.position);
  expect(await identityInLog()).toBe("next");
});

test("a database that stays open after its removal is damage, even if it is closed before the next cut", async () => {
  writeFileSync(`${shard.path}/LOCK`, "");
  await shard.put(1);
  await primary.barrier();
  await stallRounds();
  const { isLocked } = primary;
  primary.isLocked = (path) => existsSync(path);
  remove();
  await sleep(CHECKS_MS);
  primary.isLocked = isLocked;
  endOutage();
  await until(() => primary.damage.error !== undefined);
  await endTerm();
  await expectRepair();
});
