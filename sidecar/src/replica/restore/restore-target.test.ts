import { expect, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import { silent } from "../../base/testing/silent-logger.ts";
import { JumpingClock } from "../../base/testing/test-clock.ts";
import { MemoryBucket } from "../../bucket/testing/memory-bucket.ts";
import { EMPTY_FILE_SET } from "../../log/format/file-set.ts";
import type { SnapshotReader } from "../../log/log-types.ts";
import { never, testMember } from "../../log/testing/log-harness.ts";
import { FileSetLayout } from "../disk/files/file-set-layout.ts";
import { findReplayStart } from "./restore-target.ts";

const SLOTS = Array.from({ length: 288 }, (_, slot) => slot);

/** A snapshot without a time is damaged. */
async function search(
  wallMs: number,
  timeOf = (slot: number): number | undefined => 10 * slot,
): Promise<{ slot: number; reads: number }> {
  let reads = 0;
  const snapshots: SnapshotReader = {
    list: async () => SLOTS,
    read: async (slot) => {
      reads++;
      const wallTimeMs = timeOf(slot);
      if (wallTimeMs === undefined) throw new MetaMasterError("SnapshotCorrupt", "It is damaged.");
      return { ...EMPTY_FILE_SET, position: { slot, chain: "" }, cluster: "", wallTimeMs };
    },
  };
  const { reader } = testMember(new MemoryBucket(), new JumpingClock(), "reader");
  const layout = new FileSetLayout({ dataDirectory: "/data", exclude: [], databases: [] });
  const replica = { reader, layout, logger: silent };
  const { fileSet } = await findReplayStart(replica, snapshots, { kind: "time", wallMs }, never);
  return { slot: fileSet.position.slot, reads };
}

test("a search by time reads at most 11 of a day's snapshots", async () => {
  for (const slot of [-1, ...SLOTS]) {
    const found = await search(10 * slot + 5);
    expect(found.slot).toBe(slot);
    expect(found.reads).toBeLessThanOrEqual(11);
  }
});

test("a search by time finds the newest intact snapshot before it", async () => {
  for (const slot of SLOTS) {
    expect((await search(10 * slot, (each) => (each % 3 === 0 ? 10 * each : undefined))).slot).toBe(
      slot - (slot % 3),
    );
  }
});

test("a search by time passes snapshots whose primary's clock was far ahead", async () => {
  const found = await search(2005, (slot) => (slot > 100 && slot < 180 ? 1e9 : 10 * slot));
  expect(found.slot).toBe(200);
});
