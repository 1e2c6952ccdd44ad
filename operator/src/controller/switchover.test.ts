import { expect, test } from "@jest/globals";
import { actionText, testMembers } from "../testing/test-members.ts";
import {
  bestTarget,
  completedSwitchover,
  pendingSwitchover,
  requestedSwitchover,
} from "./switchover.ts";

test.each([
  ["P0 S1 S2", "m-1"],
  ["P0 S1~3 S2~1", "m-2"],
  ["P0 S1~11 S2~10", "m-2"],
  ["P0 S1~11", undefined],
  ["P0 S1? S2~9", "m-2"],
  ["P0 S1- S2~9", "m-2"],
  ["P0 S1! S2~9", "m-2"],
  ["P0 Y1 H2 U3", undefined],
  ["P0 S1^ S2'~5", "m-2"],
  ["P0 S1^", "m-1"],
  ["P0 S1/ S2~9", "m-2"],
])("the best target in %s is %s", (text, expected) => {
  expect(bestTarget(testMembers(text), 10)?.name).toBe(expected);
});

test.each([
  ["P0 S1", "m-1", "Switchover m-1"],
  ["S0 P1", "m-1", "Nothing"],
  ["P0 S1~11", "m-1", "Wait"],
  ["P0 S1?", "m-1", "Wait"],
  ["P0 Y1", "m-1", "Wait"],
  ["P0 S1-", "m-1", "Wait"],
  ["P0 S1/", "m-1", "Wait"],
  ["P0 S1", "m-7", "Wait"],
  ["S0 S1", "m-1", "Wait"],
  ["U0* S1", "m-1", "Switchover m-1"],
  ["U0* S1?", "m-1", "Switchover m-1"],
  ["U0* S1 M2", "m-1", "Wait"],
  ["S0 U1*", "m-1", "Nothing"],
])("%s, with a request for %s: %s", (text, target, expected) => {
  const action = requestedSwitchover(testMembers(text), { target, maxLagSeconds: 10 }, 3);
  expect(actionText(action)).toBe(expected);
});

test.each([
  ["m-2", "SwitchingOver"],
  ["m-3", "ChangeBlocked"],
  ["other-1", "ChangeBlocked"],
])("a switchover to %s, which doesn't exist, of three members: %s", (target, reason) => {
  const request = { target, maxLagSeconds: 10 };
  expect(requestedSwitchover(testMembers("P0 S1"), request, 3)).toMatchObject({ reason });
  expect(requestedSwitchover([], request, 3)).toMatchObject({ reason: "SwitchingOver" });
});

test("a requested switchover is made once, and not repeated after a later failover", () => {
  const switchover = { target: "m-1", maxLag: "10s" };
  expect(completedSwitchover(switchover, undefined, { primary: "m-0" }, 0)).toBeUndefined();
  expect(pendingSwitchover({ spec: { switchover } })).toEqual(switchover);
  const completed = completedSwitchover(switchover, undefined, { primary: "m-1" }, 0);
  expect(completed).toEqual({ target: "m-1", time: "1970-01-01T00:00:00.000Z" });
  const status = { switchover: completed };
  expect(pendingSwitchover({ spec: { switchover }, status })).toBeUndefined();
  expect(completedSwitchover(switchover, completed, { primary: "m-0" }, 9)).toBe(completed);
  expect(completedSwitchover(undefined, completed, { primary: "m-1" }, 9)).toBeUndefined();
  const repeated = { ...switchover, requestedAt: "noon" };
  expect(pendingSwitchover({ spec: { switchover: repeated }, status })).toEqual(repeated);
  expect(completedSwitchover(repeated, completed, { primary: "m-0" }, 9)).toBeUndefined();
  expect(completedSwitchover(repeated, completed, { primary: "m-1" }, 9)).toMatchObject({
    requestedAt: "noon",
  });
});

test("a switchover that has failed is recorded with its error, and not repeated", () => {
  const switchover = { target: "m-1", maxLag: "10s" };
  const failed = completedSwitchover(switchover, undefined, { primary: "m-0", error: "why" }, 0);
  expect(failed).toMatchObject({ target: "m-1", error: "why" });
  expect(
    pendingSwitchover({ spec: { switchover }, status: { switchover: failed } }),
  ).toBeUndefined();
});
