import { expect, test } from "@jest/globals";
import type { Member } from "../members/member.ts";
import { testMember } from "../testing/test-members.ts";
import { SwitchoverAttempt } from "./switchover-attempt.ts";

function member(ordinal: number, role: Member["role"], report = {}): Member {
  return testMember(ordinal, role, { report: report as Member["report"] });
}

const requested = { target: "m-1", requestedAt: "1" };
const before = [member(0, "Primary", { epoch: 3 }), member(1, "Standby")];
const wentBack = [
  member(0, "Primary", { epoch: 5 }),
  member(1, "Standby", { lastError: "exit 1" }),
];

test.each([
  ["the primary has not stopped", requested, before, undefined],
  ["no member is primary", requested, [member(0, "Standby"), member(1, "Promoting")], undefined],
  ["the target is primary", requested, [member(1, "Primary", { epoch: 4 })], undefined],
  ["the request is a new one", { ...requested, requestedAt: "2" }, wentBack, undefined],
  ["the request is gone", undefined, wentBack, undefined],
  [
    "the old primary is back",
    requested,
    wentBack,
    "m-1 did not take over, and m-0 is primary. m-1 reports: exit 1",
  ],
])("the error of a switchover if %s", (_what, now, members, expected) => {
  const attempt = new SwitchoverAttempt();
  attempt.note(requested, { type: "Switchover", target: "m-1", message: "" }, before);
  expect(attempt.errorOf(now, members)).toBe(expected);
});
