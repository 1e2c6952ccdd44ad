import { expect, test } from "@jest/globals";
import type { Problem } from "../../../../api/src/problems.ts";
import type { Member } from "../../members/member.ts";
import { actionText, testMember, testMembers } from "../../testing/test-members.ts";
import { bucketTimeout, cantCollect, cantShip, notDurable } from "../../testing/test-reports.ts";
import { nothing } from "../action.ts";
import { PrimaryWithoutBucket } from "./primary-without-bucket.ts";

function primary(durable: boolean, problem: Problem | undefined, epoch = 1): Member {
  const acknowledgedWrites = { durable, reason: durable ? "OnSync" : "NeverSyncs" };
  const report = { role: "Primary", reason: "", since: "", epoch } as const;
  const problems = problem === undefined ? [] : [problem];
  return testMember(0, "Primary", { report: { ...report, problems, acknowledgedWrites } });
}

/** The actions for observations that are 10 s apart. `S1~6` has read the log 6 s ago. */
function actions(...observations: readonly (readonly [Member, string])[]): string[] {
  let nowMs = 0;
  const rule = new PrimaryWithoutBucket({ monotonicMs: () => (nowMs += 10_000) });
  return observations.map(([first, others]) => {
    const standbys = testMembers(others).map((member): Member => {
      const report = {
        role: "Standby",
        reason: "",
        since: "",
        epoch: 1,
        ...member.report,
      } as const;
      return { ...member, report: { ...report, logReadSecondsAgo: member.lagSeconds } };
    });
    return actionText(rule.actionFor([first, ...standbys], 15) ?? nothing);
  });
}

test("a primary is ended only if that loses nothing, and a standby can do better", () => {
  const standbys = ["", "S1", "S1^", "S1/", "S1-", "S1~6", "S1?", "Y1", "U1=", "S1^ S2"];
  const replaced = [true, false].flatMap((durable) =>
    [notDurable, bucketTimeout, cantShip, cantCollect, undefined].flatMap((error) =>
      standbys.flatMap((others) => {
        const state = [primary(durable, error), others] as const;
        const last = actions(state, state, state).at(-1);
        return last === "Nothing" ? [] : [[durable, error, others, last]];
      }),
    ),
  );
  expect(replaced).toEqual([
    [true, notDurable, "S1", "DeletePod m-0"],
    [true, notDurable, "S1^ S2", "DeletePod m-0"],
    [true, bucketTimeout, "S1", "DeletePod m-0"],
    [true, bucketTimeout, "S1^ S2", "DeletePod m-0"],
  ]);
});

test("the time begins again after the standby has failed too, and in a new epoch", () => {
  const stuck = [primary(true, notDurable), "S1"] as const;
  const next = [primary(true, notDurable, 2), "S1"] as const;
  expect(actions(stuck, stuck, [stuck[0], "S1~6"], stuck, stuck, next, next, next)).toEqual([
    "Wait",
    "Wait",
    "Nothing",
    "Wait",
    "Wait",
    "Wait",
    "Wait",
    "DeletePod m-0",
  ]);
});

const inEpoch = (epoch: number, length: number) =>
  Array.from({ length }, () => [primary(true, notDurable, epoch), "S1"] as const);

test("the next primary stays for ten minutes", () => {
  const all = actions(...inEpoch(1, 3), ...inEpoch(2, 62));
  expect(all.flatMap((each, index) => (each === "DeletePod m-0" ? index : []))).toEqual([2, 64]);
});
