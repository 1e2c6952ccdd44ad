import { expect, test } from "@jest/globals";
import { Timeline } from "../ui/timeline.ts";
import { membersView } from "./ui-members.ts";
import { problemFrom } from "../../base/testing/test-problems.ts";

/** The slots 11 to 20, one each second. `old` was primary. */
const timeline = new Timeline();
const point = (slot: number) => ({ slot, cursor: "", timeMs: slot * 1000 });
for (let slot = 11; slot <= 20; slot++) {
  const counts = { puts: 1, deletes: 0, ranges: 0, gaps: 0 };
  timeline.add(
    [{ before: point(slot - 1), last: point(slot), fromMs: slot * 1000, ...counts }],
    [],
  );
}
timeline.add([], [{ kind: "Start", slot: 11, timeMs: 0, text: "", member: "old" }]);

const at = (member: string, status: object) => ({
  name: "http://address",
  status: async () => ({ member, clusterUid: "uid", epoch: 2, ...status }),
});

test.each([
  ["at the end", 20, { quietMs: 500 }, 0],
  ["ahead of the timeline", 25, { quietMs: 500 }, 0],
  ["behind", 14, { quietMs: 500 }, 5.5],
  ["behind a log that has stopped", 19, { quietMs: 60_000 }, 60],
  ["before the timeline", 5, { quietMs: 500 }, undefined],
  ["of a log whose end is unknown", 20, undefined, undefined],
])("the lag of a standby %s", async (_name, slot, log, lagSeconds) => {
  const standby = at("a", { role: "Standby", position: { slot } });
  const { rows } = await membersView([standby], "uid", timeline, log);
  expect(rows.map((row) => [row.name, row.role, row.lagSeconds])).toEqual([
    ["a", "Standby", lagSeconds],
    ["old", "Unknown", undefined],
  ]);
});

const primary = { role: "Primary", masterRunning: true };
const denied = problemFrom("Log", "BucketAccessDenied", "Slot 7 is not durable yet: 403");

test.each([
  ["every member works", "Good", [at("old", primary)]],
  ["a member is unknown", "Warning", [at("a", primary)]],
  ["the primary has an error", "Warning", [at("old", { ...primary, problems: [denied] })]],
  ["another cluster answers", "Unknown", [at("old", { ...primary, clusterUid: "other" })]],
  ["the primary was replaced", "Unknown", [at("old", primary), at("a", { epoch: 3 })]],
])("if %s, the level is %s", async (_name, level, addresses) => {
  expect(await membersView(addresses, "uid", timeline, undefined)).toMatchObject({ level });
});

test("the primary's successor is marked, and a standby that waits for tails says so", async () => {
  const standby = { role: "Standby", position: { slot: 20 } };
  const named = [at("old", { ...primary, successor: { member: "a" } }), at("a", standby)];
  const { rows } = await membersView(named, "uid", timeline, undefined);
  expect(rows.map(({ note }) => note)).toEqual(["successor", undefined]);
  const successor = { waitsFor: ["old"], problem: { message: "Start one." } };
  const { problems } = await membersView(
    [at("a", { ...standby, successor })],
    "uid",
    timeline,
    undefined,
  );
  expect(problems).toEqual(["a: Start one."]);
});
