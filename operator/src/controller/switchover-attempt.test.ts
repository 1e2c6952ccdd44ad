import { beforeEach, describe, expect, test } from "@jest/globals";
import { problemFrom } from "../../../sidecar/src/base/testing/test-problems.ts";
import type { Member } from "../members/member.ts";
import { testCluster } from "../testing/test-cluster.ts";
import { actionText, testMember, testMembers } from "../testing/test-members.ts";
import { cantWatchPod, having } from "../testing/test-reports.ts";
import { nothing, wait, type Action } from "./action.ts";
import { nextAction, type Goal } from "./next-action.ts";
import {
  attemptsAfter,
  requestedSwitchoverError,
  withFailedSwitchovers,
  type Attempts,
} from "./switchover-attempt.ts";

function member(ordinal: number, role: Member["role"], report = {}): Member {
  return testMember(ordinal, role, { report: report as Member["report"] });
}

const base = testCluster();
const clusterAt = (generation: number, switchover?: typeof requested): typeof base => ({
  ...base,
  metadata: { ...base.metadata, generation },
  spec: { ...base.spec, switchover: switchover && { ...switchover, maxLag: "1s" } },
});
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
  const action = { type: "Switchover", target: "m-1", message: "" } as const;
  const made = attemptsAfter([], { cluster: clusterAt(1, requested), members: before }, action, 0);
  const facts = { cluster: clusterAt(now === requested ? 1 : 2, now), members };
  expect(requestedSwitchoverError(attemptsAfter(made, facts, nothing, 0), facts)).toBe(expected);
});

// The rule: whatever the reason for a switchover, each standby gets one attempt.

const volumes = {
  states: new Map([
    ["m-0", "Current"],
    ["m-1", "Current"],
    ["m-2", "Outdated"],
  ] as const),
  policy: "Automatic",
  isOffered: true,
  isRollingOut: false,
  minReadyMs: 0,
  nowMs: 0,
} as const;
const canary = { metadata: { annotations: { "metamaster.io/canary": "{}" } } };
/** Why m-2 should not be primary. */
const reasons: [string, Partial<Member>, Partial<Goal>][] = [
  ["a drain", { nodeDrained: "is cordoned" }, {}],
  ["a node that is not Ready", { nodeNotReady: true, nodeLongNotReady: true }, {}],
  ["a scale-in", {}, { replicas: 2 }],
  ["a rollout", { revision: "old" }, {}],
  ["a withdrawn canary", { revision: "old", pod: canary }, {}],
  ["a new volume", {}, { volumes }],
];
const usual = {
  currentReplicas: 3,
  replicas: 3,
  revision: "new",
  updatePolicy: "StandbysFirst",
  maxLagSeconds: 60,
  switchover: undefined,
} as const;

function membersIn(epoch: number, text: string, more: object = {}): Member[] {
  const report = { epoch, since: new Date(0).toISOString(), ...more } as Member["report"];
  // Failed members replace their own pods.
  return testMembers(text).map((each) => ({
    ...each,
    report,
    pod: { metadata: { uid: `${epoch}` } },
  }));
}

describe.each(reasons)("a switchover for %s", (_reason, ofPrimary, goal) => {
  let attempts: Attempts;
  const idle = (epoch: number, text: string, nowMs = 0): void => {
    const facts = { cluster: clusterAt(1), members: membersIn(epoch, text) };
    attempts = attemptsAfter(attempts, facts, nothing, nowMs);
  };
  const step = (epoch: number, report = {}, generation = 1, more: Partial<Goal> = {}): Action => {
    const all = membersIn(epoch, "S0 S1 P2", report);
    const members = all.with(2, { ...all[2]!, ...ofPrimary });
    const facts = { cluster: clusterAt(generation), members };
    const action = nextAction(withFailedSwitchovers(attempts, facts), {
      ...usual,
      ...goal,
      ...more,
    });
    attempts = attemptsAfter(attempts, facts, action, 0);
    return action;
  };
  beforeEach(() => {
    attempts = [];
    step(1);
  });

  test.each(["M0 S1 S2", "P0 S1 S2", "S1 U2*"])(
    "is not repeated if it goes back after %s",
    (text) => {
      idle(2, text);
      expect(actionText(step(3))).toBe("Switchover m-1");
      for (const epoch of [5, 5, 9]) {
        expect(step(epoch)).toMatchObject({
          reason: "ChangeBlocked",
          message: expect.stringMatching(/to m-0 and to m-1 has failed.* switchover m --to m-0$/),
        });
      }
      const switchover = { target: "m-1", maxLagSeconds: 1 };
      expect(actionText(step(9, {}, 1, { switchover }))).toBe("Switchover m-1");
    },
  );

  test("has failed if its target never claims", () => {
    expect(actionText(step(2, { handedOverEpoch: 1 }))).toBe("Switchover m-1");
  });

  test("continues if the primary has not stopped, or has only restarted", () => {
    for (const epoch of [1, 2, 3]) expect(actionText(step(epoch))).toBe("Switchover m-0");
  });

  test.each([{ isCompletingSwitchover: true }, { masterStart: { elapsedMs: 700_000 } }])(
    "has failed if it goes back after a long start with %j",
    (report) => {
      const facts = { cluster: clusterAt(1), members: membersIn(2, "P0 S1 S2", report) };
      attempts = attemptsAfter(attempts, facts, nothing, 700_000);
      expect(actionText(step(3))).toBe("Switchover m-1");
    },
  );

  test("has succeeded after ten minutes, also if another step waits", () => {
    const facts = { cluster: clusterAt(1), members: membersIn(2, "P0 S1 S2") };
    attempts = attemptsAfter(attempts, facts, wait("UpdatePaused", ""), 600_000);
    expect(actionText(step(3))).toBe("Switchover m-0");
  });

  test.each([5, 100])("keeps a target that its checkpoint puts %d s behind", (lagSeconds) => {
    const [target, other, primary] = membersIn(1, "S0 S1 P2");
    const asked = { "metamaster.io/switchover-to": "m-0" };
    const pod = {
      metadata: { annotations: { ...ofPrimary.pod?.metadata?.annotations, ...asked } },
    };
    const members = [{ ...target!, lagSeconds }, other!, { ...primary!, ...ofPrimary, pod }];
    expect(actionText(nextAction(members, { ...usual, ...goal }))).not.toBe("Switchover m-1");
  });

  test("is made again with a new spec", () => {
    expect(actionText(step(3, {}, 2))).toBe("Switchover m-0");
  });

  test.each([
    ["its reason was gone", "S0 S1 P2", 0],
    ["its target has served for ten minutes", "P0 S1 S2", 600_000],
    ["its target has had another template", "S0' S1 M2", 0],
  ])("is made again after %s", (_what, text, nowMs) => {
    idle(3, text, nowMs);
    expect(actionText(step(4))).toBe("Switchover m-0");
  });
});
