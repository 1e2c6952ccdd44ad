import { afterEach, beforeEach, expect, test } from "@jest/globals";
import type { Operation } from "../../log/format/entry.ts";
import type { LogWriter } from "../../log/log-types.ts";
import { restore } from "./restore.ts";
import { deadline, differences, World, type Member } from "../testing/replica-world.ts";

/** An existing file that a group recreates. */
const file = "db/archive/000900.log";
const oldContent = Buffer.from("old and longer content");

let world: World;
let standby: Member;
beforeEach(async () => {
  world = await World.open();
  const primary = world.member("a");
  await primary.lead();
  const database = await primary.create();
  await database.put(3);
  await primary.checkpoint();
  await primary.die();
  standby = world.member("b");
  await standby.follow();
});
afterEach(() => world.close());

async function send(
  writer: LogWriter,
  operations: readonly Operation[],
  more: boolean,
): Promise<void> {
  await writer.append({ kind: "checkpoint", operations, sequences: [], more }, deadline());
}

/**
 * A group that recreates the file, then a claim. The claim discards the group if it is still open.
 */
async function history(end: "discarded" | "applied"): Promise<LogWriter> {
  const writer = await standby.claim(standby.follower!.seen, 2);
  await send(writer, [{ type: "append", file, offset: 0, bytes: oldContent }], false);
  const recreate: Operation[] = [
    { type: "remove", file },
    { type: "append", file, offset: 0, bytes: Buffer.from("another") },
  ];
  await send(writer, recreate, true);
  await send(
    writer,
    [{ type: "append", file, offset: 7, bytes: Buffer.from(" one") }],
    end === "discarded",
  );
  await standby.catchUp();
  return await standby.claim(standby.follower!.seen, 3);
}

async function expectSameFiles(): Promise<void> {
  const member = world.member(`r${world.bucket.entries().length}`);
  await restore(member.deps, { kind: "end" }, deadline());
  expect(differences(await member.disk(), await world.files())).toEqual([]);
}

test.each(["discarded", "applied"] as const)(
  "replays a group that recreates a file and is %s",
  async (end) => {
    const writer = await history(end);
    await expectSameFiles();
    const offset = end === "discarded" ? oldContent.length : "another one".length;
    await send(writer, [{ type: "append", file, offset, bytes: Buffer.from(", longer") }], false);
    await expectSameFiles();
    await standby.catchUp();
    expect(differences(await standby.disk(), await world.files())).toEqual([]);
    // Also from a later snapshot.
    await world.putSnapshot(standby.follower!.fileSet);
    await expectSameFiles();
  },
);
