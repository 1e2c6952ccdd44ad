import { expect, test } from "@jest/globals";
import { codeOf } from "../base/testing/error-code.ts";
import { JumpingClock } from "../base/testing/test-clock.ts";
import { MemoryBucket } from "../bucket/testing/memory-bucket.ts";
import { CLUSTER_KEY, END_HINT_KEY, logKey } from "./format/entry.ts";
import { encodeCluster } from "./cluster-identity.ts";
import { HINT_SLOTS, updateEndHint } from "./end-hint.ts";
import { header, never, poke, testMember } from "./testing/log-harness.ts";

// The rule: a member that is about to write into a hole finds the entries after it, although the
// store lists none of them.
const FIRST_LOST = 40;
const holes = [1, 4, HINT_SLOTS - 1, HINT_SLOTS, HINT_SLOTS + 1, 33, 1000, 1e9];
const entriesAfter = [1, 2, HINT_SLOTS, 3 * HINT_SLOTS + 1];
/** What the loss has left of the hint, given the slot of the last lost entry. */
const hints: Record<string, (lastLost: number) => string | undefined> = {
  lost: () => undefined,
  "rolled back": () => `${FIRST_LOST - 1}\n`,
  kept: (lastLost) => `${lastLost}\n`,
  "kept, and almost due": (lastLost) => `${lastLost - HINT_SLOTS + 2}\n`,
  "of a longer log": (lastLost) => `${lastLost + 5000}\n`,
  garbage: () => "\u0000garbage",
  "too large": () => "1".repeat(5000),
};

function setUp() {
  const store = new MemoryBucket();
  const member = testMember(store, new JumpingClock(), "standby");
  member.bucket.list = async () => ({ objects: [], more: false });
  store.poke(CLUSTER_KEY, encodeCluster(member.reader.cluster));
  return { store, ...member };
}

function append(store: MemoryBucket, slot: number): Promise<unknown> {
  const fields = { slot, kind: "heartbeat", previous: "a".repeat(64) } as const;
  return poke(store, { header: header(fields), operations: [] });
}

const cases = holes.flatMap((hole) => Object.keys(hints).map((hint) => [hole, hint] as const));

test.each(cases)("a writer finds a hole of %d slots if the hint is %s", async (hole, hint) => {
  const { store, reader } = setUp();
  const lastLost = FIRST_LOST + hole - 1;
  const left = hints[hint]?.(lastLost);
  if (left !== undefined) store.poke(END_HINT_KEY, Buffer.from(left));
  let end = lastLost;
  for (const count of entriesAfter) {
    while (end < lastLost + count) await append(store, ++end);
    await updateEndHint(store, end, never);
    for (const empty of [FIRST_LOST, FIRST_LOST + Math.floor(hole / 2), lastLost]) {
      expect(await codeOf(reader.findGap(empty, never, true))).toBe("LogGap");
    }
    expect(await reader.findGap(end + 1, never, true)).toBeUndefined();
  }
});

test.each(Object.keys(hints))(
  "a hint that is %s doesn't refuse a claim at the end",
  async (hint) => {
    const { store, reader } = setUp();
    await append(store, FIRST_LOST - 1);
    const left = hints[hint]?.(1000);
    if (left !== undefined) store.poke(END_HINT_KEY, Buffer.from(left));
    expect(await reader.findGap(FIRST_LOST, never, true)).toBeUndefined();
  },
);

test("a short hole is found before the primary has checked the hint", async () => {
  const { store, reader } = setUp();
  await append(store, FIRST_LOST + HINT_SLOTS);
  expect(await codeOf(reader.findGap(FIRST_LOST, never, true))).toBe("LogGap");
});

test("an entry of another cluster at the hint is no evidence of a hole", async () => {
  const { store, reader } = setUp();
  const fields = {
    cluster: "other",
    slot: 500,
    kind: "heartbeat",
    previous: "a".repeat(64),
  } as const;
  await poke(store, { header: header(fields), operations: [] });
  await updateEndHint(store, 500, never);
  expect(await store.head(logKey(500), {})).toBeDefined();
  expect(await reader.findGap(FIRST_LOST, never, true)).toBeUndefined();
});

test("the hint costs one put for 16 entries", async () => {
  const { bucket } = setUp();
  for (let slot = 0; slot <= 160; slot++) await updateEndHint(bucket, slot, never);
  expect(bucket.calls.filter((call) => call.startsWith("put"))).toHaveLength(10);
});
