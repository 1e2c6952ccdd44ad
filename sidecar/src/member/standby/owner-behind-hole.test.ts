import { afterEach, expect, jest, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import { FileTail } from "../tail/file-tail.ts";
import { World } from "../testing/member-world.ts";

// A tail drops the pieces that the log has. If the bucket then loses those entries, the tail seems
// to lack them, although it is intact.

let world: World;

afterEach(() => {
  jest.restoreAllMocks();
  return world.close();
});

test.each([
  ["before", 0],
  ["after", 1],
])("an owner that finds a hole %s it reads its tail reports no damage", async (_, readsBefore) => {
  world = new World(15_000);
  const a = world.machine("a");
  const b = world.machine("b");
  const read = jest.spyOn(FileTail.prototype, "read");
  let holes = 0;
  const findEnd = async () => {
    if (read.mock.calls.length < readsBefore) return "in" as const;
    holes++;
    throw new MetaMasterError("LogGap", "Later entries exist.");
  };
  a.start();
  await world.until(() => a.role === "Primary");
  b.start({}, { findEnd });
  await world.until(() => b.role === "Standby");
  await world.pass(2000);
  expect(a.member.status.successor).toMatchObject({ member: "b", hasTails: true });

  read.mockClear().mockRejectedValue(new MetaMasterError("TailDamaged", "Piece 2 was dropped."));
  a.crash();
  const reasons = new Set();
  await world.until(() => {
    reasons.add(b.member.status.successor?.problem?.reason);
    return b.role === "Halted";
  });
  expect([holes > 0, reasons.has("TailDamaged")]).toEqual([true, false]);
  expect(world.log.entries.filter(({ header }) => header.by !== undefined)).toEqual([]);
});
