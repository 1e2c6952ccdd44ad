import { expect, test } from "@jest/globals";
import { problemFrom } from "../../../sidecar/src/base/testing/test-problems.ts";
import type { Member } from "../members/member.ts";
import { testMember } from "../testing/test-members.ts";
import { cantWatchPod, having } from "../testing/test-reports.ts";
import { rollout } from "./rollout.ts";
import { FailedTarget, SwitchoverAttempt } from "./switchover-attempt.ts";

function member(ordinal: number, role: Member["role"], report = {}): Member {
  return testMember(ordinal, role, { report: report as Member["report"] });
}

const requested = { target: "m-1", requestedAt: "1" };
const before = [member(0, "Primary", { epoch: 3 }), member(1, "Standby")];
const wentBack = [
  member(0, "Primary", { epoch: 5 }),
  member(1, "Standby", having(problemFrom("Takeover", "MasterKeepsFailing", "exit 1"))),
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
  [
    "the target has only a warning",
    requested,
    [member(0, "Primary", { epoch: 5 }), member(1, "Standby", having(cantWatchPod))],
    "m-1 did not take over, and m-0 is primary.",
  ],
])("the error of a switchover if %s", (_what, now, members, expected) => {
  const attempt = new SwitchoverAttempt();
  attempt.note(requested, { type: "Switchover", target: "m-1", message: "" }, before);
  expect(attempt.errorOf(now, members)).toBe(expected);
});

/** m-0 is primary with the previous template. */
function rollingOut(epoch: number, uid = "first", revision = "new"): Member[] {
  const standby = { ...member(1, "Standby"), revision, pod: { metadata: { uid } } };
  return [{ ...member(0, "Primary", { epoch }), revision: "old" }, standby];
}

test.each([
  ["the primary has not stopped", rollingOut(3), "Switchover"],
  ["the primary has restarted", rollingOut(4), "Switchover"],
  ["the switchover went back", rollingOut(5), "Wait"],
  ["the target's pod was replaced", rollingOut(5, "second"), "Switchover"],
  ["the template has changed again", rollingOut(5, "first", "older"), "DeletePod"],
])("a rollout tries a second switchover, and its next step if %s", (_what, members, expected) => {
  const goal = {
    currentReplicas: 2,
    revision: "new",
    updatePolicy: "StandbysFirst",
    maxLagSeconds: 60,
  } as const;
  const failed = new FailedTarget();
  failed.note(rollout(rollingOut(1), goal), rollingOut(1));
  expect(failed.nameIn(rollingOut(3))).toBeUndefined();
  failed.note(rollout(rollingOut(3), goal), rollingOut(3));
  expect(rollout(members, { ...goal, failedTarget: failed.nameIn(members) }).type).toBe(expected);
});
