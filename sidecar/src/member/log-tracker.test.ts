import { expect, test } from "@jest/globals";
import type { Operation } from "../log/format/entry.ts";
import { EMPTY_FILE_SET } from "../log/format/file-set.ts";
import { World } from "../replica/testing/replica-world.ts";
import { AheadTracker } from "./log-tracker.ts";

test("a trim inside an unfinished group, which the claim voids, still takes effect", async () => {
  const world = await World.open();
  try {
    const member = world.member("a");
    const writer = await member.claim(EMPTY_FILE_SET.position, 1);
    const fileSet = { ...EMPTY_FILE_SET, position: writer.position, epoch: 1, claims: [0] };
    const signal = new AbortController().signal;
    const directory: Operation = { type: "directory", file: "@extra/d", permissions: 0o755 };
    await writer.append(
      { kind: "checkpoint", operations: [directory], sequences: [], more: true },
      signal,
    );
    const keys = ["tables/1/db/unused"];
    const trim: Operation = {
      type: "trim",
      fromSlot: 0,
      throughSlot: -1,
      keys,
      executedThrough: -1,
    };
    await writer.append({ kind: "trim", operations: [trim], sequences: [], more: false }, signal);
    const tracker = new AheadTracker(
      "Ahead",
      fileSet,
      world.reader(),
      async (prepared) => prepared,
    );
    expect(await tracker.poll(signal)).toHaveLength(2);
    expect(tracker).toMatchObject({ stale: false, end: writer.position });
    const prepared = await tracker.prepareForOpen(
      { slot: writer.position.slot + 1, chain: "00".repeat(32) },
      2,
      new AbortController().signal,
    );
    expect(prepared.trims).toEqual([{ slot: 2, throughSlot: -1, keys }]);
    expect(prepared.files.size).toBe(0);
  } finally {
    await world.close();
  }
});
