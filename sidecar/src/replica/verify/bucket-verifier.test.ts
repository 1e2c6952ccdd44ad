import { sha256Hex } from "../../base/sha256.ts";
import type { ListedObject } from "../../bucket/bucket.ts";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { TABLE_PREFIX } from "../../log/format/entry.ts";
import { World, deadline } from "../testing/replica-world.ts";
import { BucketVerifier, type NeededObject } from "./bucket-verifier.ts";

const MIB = 1024 * 1024;
let world: World;
let verifier: BucketVerifier;
let read: string[];

beforeEach(async () => {
  world = await World.open();
  read = [];
  const get = world.bucket.get.bind(world.bucket);
  world.bucket.get = (key, call) => {
    read.push(key);
    return get(key, call);
  };
  const { replica, deps } = world.member("a");
  verifier = new BucketVerifier(
    { intervalMs: 300_000 },
    { ...deps, replica, random: world.random },
  );
});
afterEach(() => world.close());

function tables(count: number, size: number): (NeededObject & ListedObject)[] {
  const bytes = new Uint8Array(size);
  const sha256 = sha256Hex(bytes);
  return Array.from({ length: count }, (_, index) => {
    const key = `${TABLE_PREFIX}1/db/${index}`;
    world.bucket.poke(key, bytes);
    return { key, size, sha256, modifiedMs: 1 };
  });
}

async function check(objects: readonly (NeededObject & ListedObject)[]): Promise<string[]> {
  read = [];
  await verifier.check(objects, deadline());
  return [...new Set(read)];
}

test("new objects are read once, and then a few at a time, the oldest read first", async () => {
  const objects = tables(48, 100);
  expect(await check(objects)).toHaveLength(48);
  const again = [await check(objects), await check(objects), await check(objects)];
  expect(again.map(({ length }) => length)).toEqual([16, 16, 16]);
  expect(new Set(again.flat()).size).toBe(48);
});

test("the checks after a large table read nothing for a while", async () => {
  const objects = tables(2, 20 * MIB);
  const counts = [];
  for (let index = 0; index < 4; index++) counts.push((await check(objects)).length);
  expect(counts).toEqual([1, 0, 1, 0]);
});

test.each([{ modifiedMs: 2 }, { isArchived: true } as const])(
  "an object is read at once if its listing says %j",
  async (change) => {
    const objects = tables(200, 100);
    await check(objects);
    world.bucket.poke(objects[7]!.key, new Uint8Array(100).fill(1));
    await check(objects.with(7, { ...objects[7]!, ...change }));
    expect([...verifier.problems]).toEqual([[objects[7]!.key, "Damaged"]]);
  },
);
