import { expect, test } from "@jest/globals";
import { LateListings } from "./late-listings.ts";
import { BackingStore, ObjectStore } from "./object-store.ts";
import { SeededRandom } from "./seeded-random.ts";

test("listings are late, and reads and conditional puts are not", async () => {
  let nowMs = 0;
  const random = new SeededRandom(1, "listings");
  const late = new LateListings({ nowMs: () => nowMs, random, delayMsMax: 100 });
  const store = new ObjectStore(() => undefined, new BackingStore(), "p", late).as("x");
  const listed = async (): Promise<string[]> =>
    (await store.list("", {})).objects.map(({ key }) => key);

  const body = new Uint8Array([1]);
  expect(await store.putIfAbsent("a", body)).toBe("created");
  expect(await store.get("a", { maxBytes: 1 })).toEqual(body);
  expect(await store.putIfAbsent("a", body)).toBe("exists");
  expect(await listed()).toEqual([]);
  nowMs = 100;
  expect(await listed()).toEqual(["a"]);

  await store.delete("a");
  expect(await store.head("a")).toBeUndefined();
  expect(await listed()).toEqual(["a"]);
  nowMs = 200;
  expect(await listed()).toEqual([]);
});
