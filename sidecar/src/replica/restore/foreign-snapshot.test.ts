import { expect, test } from "@jest/globals";
import { MemoryBucket } from "../../bucket/testing/memory-bucket.ts";
import { JumpingClock } from "../../base/testing/test-clock.ts";
import { logKey } from "../../log/format/entry.ts";
import { EMPTY_FILE_SET, type FileSet } from "../../log/format/file-set.ts";
import { header, never, poke, testMember } from "../../log/testing/log-harness.ts";
import { findForeignEpoch } from "./foreign-snapshot.ts";

/**
 * Stores a log with one letter per slot, and returns the file set at its end. The letter is the
 * writer, and an upper-case one is a claim.
 */
async function write(bucket: MemoryBucket, letters: string): Promise<FileSet> {
  let { position } = EMPTY_FILE_SET;
  const claims: number[] = [];
  for (const [slot, letter] of letters.split("").entries()) {
    const kind = letter < "a" ? "claim" : "heartbeat";
    if (kind === "claim") claims.push(slot);
    const writer = { member: "m", nonce: letter.toLowerCase().repeat(32) };
    const fields = { slot, epoch: claims.length, previous: position.chain, kind, writer } as const;
    position = await poke(bucket, { header: header(fields), operations: [] });
  }
  return { ...EMPTY_FILE_SET, position, claims, epoch: claims.length };
}

function check(bucket: MemoryBucket, snapshot: FileSet): Promise<Error | undefined> {
  return findForeignEpoch(testMember(bucket, new JumpingClock(), "reader").reader, snapshot, never);
}

/** The copy was made after `Aaa`. */
const originals = ["Aaaaaa", "AaaBbb", "AaaaBb", "AaaBbCc"];
const copies = ["AaaDdddddddd", "AaaDdddddEee", "AaaDddEeeFff", "AaaDdddEeeee"];

test.each(originals.flatMap((original) => copies.map((copy) => [copy, original] as const)))(
  "a snapshot of the log %s is foreign in the log %s, also with the entries of the copy",
  async (copy, original) => {
    const bucket = new MemoryBucket();
    const snapshot = await write(bucket, copy);
    expect(await check(bucket, snapshot)).toBeUndefined();

    const own = await write(bucket, original);
    expect(await check(bucket, snapshot)).toMatchObject({ code: "ChainBroken" });
    expect(await check(bucket, own)).toBeUndefined();
  },
);

test.each([0, 1, 2, 3, 4, 5, 6, 7])(
  "a snapshot stays usable if slot %i is lost, damaged or claimed after a loss",
  async (slot) => {
    const letters = "AaaBbbCcc";
    const other = new MemoryBucket();
    await write(other, `${letters.slice(0, slot)}F`);
    const voidClaim = new Map(other.entries()).get(logKey(slot))!;

    for (const content of [undefined, Buffer.from("damaged"), voidClaim]) {
      const bucket = new MemoryBucket();
      const snapshot = await write(bucket, letters);
      await bucket.delete(logKey(slot), {});
      if (content !== undefined) bucket.poke(logKey(slot), content);
      expect(await check(bucket, snapshot)).toBeUndefined();
    }
  },
);
