import { expect, test } from "@jest/globals";
import { Timeline } from "../ui/timeline.ts";
import { membersView } from "./ui-members.ts";
import { problemFrom } from "../../base/testing/test-problems.ts";

/** The slots 11 to 20, one each second. */
const timeline = new Timeline();
const point = (slot: number) => ({ slot, cursor: "", timeMs: slot * 1000 });
for (let slot = 11; slot <= 20; slot++) {
  const counts = { puts: 1, deletes: 0, ranges: 0, gaps: 0 };
  timeline.add(
    [{ before: point(slot - 1), last: point(slot), fromMs: slot * 1000, ...counts }],
    [],
  );
}

const listed = (name: string, role: string, more: object = {}) => ({
  name,
  role,
  canTakeOver: role === "Standby",
  slot: 20,
  ageSeconds: 0,
  isSilent: false,
  ...more,
});
const a = listed("a", "Primary");
const b = listed("b", "Standby");
const own = { member: "a", clusterUid: "uid", role: "Primary", masterRunning: true };
const view = (status: object, log?: { quietMs: number }) =>
  membersView({ ...own, members: [a, b], ...status }, "uid", timeline, log);

test.each([
  ["at the end", { slot: 20 }, { quietMs: 500 }, 0],
  ["ahead of the timeline", { slot: 25 }, { quietMs: 500 }, 0],
  ["behind", { slot: 14 }, { quietMs: 500 }, 5.5],
  ["that was at the end when it reported", { slot: 14, ageSeconds: 6 }, { quietMs: 500 }, 0],
  ["that was behind when it reported", { slot: 14, ageSeconds: 2 }, { quietMs: 500 }, 3.5],
  ["behind a log that has stopped", { slot: 19 }, { quietMs: 60_000 }, 60],
  ["before the timeline", { slot: 5 }, { quietMs: 500 }, undefined],
  ["of a log whose end is unknown", { slot: 20 }, undefined, undefined],
])("the lag of a standby %s", (_name, record, log, lagSeconds) => {
  expect(view({ members: [a, { ...b, ...record }] }, log).rows[1]?.lagSeconds).toBe(lagSeconds);
});

const denied = problemFrom("Log", "BucketAccessDenied", "Slot 7 is not in the bucket yet: 403");
const third = (role: string, more?: object) => ({ members: [a, b, listed("c", role, more)] });

test.each([
  ["every member works", "Good", {}, "Primary Standby"],
  [
    "a member is silent",
    "Warning",
    third("Standby", { isSilent: true }),
    "Primary Standby Unknown",
  ],
  ["a member has halted", "Warning", third("Halted"), "Primary Standby Halted"],
  ["there is no standby", "Warning", { members: [a] }, "Primary"],
  ["the primary has an error", "Warning", { problems: [denied] }, "Primary Standby"],
  [
    "the primary was replaced",
    "Warning",
    third("Primary", { slot: 21 }),
    "Unknown Standby Primary",
  ],
  ["there is no primary", "Unknown", { members: [b] }, "Standby"],
  [
    "only the bucket has the list",
    "Warning",
    {
      role: undefined,
      ownError: "It is down.",
      members: [{ ...a, isSilent: true }, listed("b", "Primary")],
    },
    "Unknown Primary",
  ],
  ["the list fails", "Unknown", { members: undefined, membersError: "403" }, "Primary"],
  ["another cluster answers", "Unknown", { clusterUid: "other" }, ""],
])("if %s, the level is %s", (_name, level, status, roles) => {
  const shown = view(status);
  expect([shown.level, shown.rows.map(({ role }) => role).join(" ")]).toEqual([level, roles]);
});

test("the primary's successor is marked, and a standby that waits for tails says so", () => {
  const { rows } = view({ successor: { member: "b" } });
  expect(rows.map(({ note }) => note)).toEqual(["", expect.stringMatching(/^successor, reported/)]);
  const successor = { waitsFor: ["a"], problem: { message: "Start one." } };
  expect(view({ member: "b", role: "Standby", successor }).problems).toEqual(["b: Start one."]);
});

test("a failing primary doesn't count itself as ready, and reports its problem only once", () => {
  expect(view({ problems: [denied], members: [{ ...a, isFailing: true }, b] })).toMatchObject({
    summary: "a is primary. 1 of 2 members are ready.",
    problems: [`a: ${denied.message}`],
  });
});
