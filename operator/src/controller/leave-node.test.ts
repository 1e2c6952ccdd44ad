import { expect, test } from "@jest/globals";
import { actionText, testMember, testMembers } from "../testing/test-members.ts";
import { wait } from "./action.ts";
import { leaveNode, type NodeGoal } from "./leave-node.ts";
import type { HoldBack } from "./placement/replacement-check.ts";

const goal: NodeGoal = { currentReplicas: 2, maxLagSeconds: 10 };
const allow: HoldBack = (action) => action;
const keeping =
  (...pods: string[]): HoldBack =>
  (action) =>
    action.type === "DeletePod" && pods.includes(action.pod)
      ? wait("ChangeBlocked", `${action.pod} stays.`)
      : action;
const keep = keeping("m-1", "m-2");

test.each([
  ["P0 S1", "Nothing"],
  ["P0! S1", "Switchover m-1"],
  ["P0! S1! S2~4", "Switchover m-2"],
  ["P0! S1!", "Wait"],
  ["P0!", "Wait"],
  ["P0 S1!", "Nothing"],
  ["S0! S1", "Nothing"],
  ["P0% S1", "Switchover m-1"],
  ["P0% S1% S2~4", "Switchover m-2"],
  ["P0! S1% S2~4", "Switchover m-2"],
  ["P0% S1%", "Wait"],
  ["P0 S1%", "Nothing"],
  ["U0% S1", "Nothing"],
])("%s, because of the primary's node: %s", (text, expected) => {
  expect(actionText(leaveNode(testMembers(text), goal, keep))).toBe(expected);
});

test.each([
  ["has only just turned not Ready", false],
  ["is Ready again when its age is read", undefined],
])("a node that %s is left only if it is drained too", (_, nodeLongNotReady) => {
  const actions = ["P0% S1", "P0%! S1"].map((text) => {
    const members = testMembers(text).map((each) => ({ ...each, nodeLongNotReady }));
    return actionText(leaveNode(members, goal, allow));
  });
  expect(actions).toEqual(["Nothing", "Switchover m-1"]);
});

test("a blocked drain says what to do", () => {
  expect(leaveNode(testMembers("P0!"), goal, keep)).toMatchObject({
    reason: "DrainBlocked",
    message: expect.stringMatching(/no standby\. Increase spec\.replicas/),
  });
  expect(leaveNode(testMembers("P0! S1!"), goal, keep)).toMatchObject({
    reason: "DrainBlocked",
    message: expect.stringMatching(/no standby is on a node that stays\. m-1 stays/),
  });
});

test.each([
  ["P0! S1! S2!", "DeletePod m-2"],
  ["P0! S1! S2!-", "Wait"],
  ["P0!- S1! S2!", "Nothing"],
  ["P0! S1! Y2", "Wait"],
  ["P0! S1!", "Wait"],
  ["P0! S1! S2~4", "Switchover m-2"],
  ["P0% S1! S2!", "Wait"],
])("%s, when all old nodes are drained and there are new ones: %s", (text, expected) => {
  const action = leaveNode(testMembers(text), { ...goal, currentReplicas: 3 }, allow);
  expect(actionText(action)).toBe(expected);
});

test("another standby moves if the last one can't", () => {
  const action = leaveNode(testMembers("P0! S1! S2!"), goal, keeping("m-2"));
  expect(actionText(action)).toBe("DeletePod m-1");
});

test("a drain waits for an evicted member, unless the next pod is Pending", () => {
  const status = { conditions: [{ type: "PodScheduled", status: "False" }] };
  const pod = { spec: { nodeName: "a", containers: [] } };
  const members = [
    testMember(0, "Primary"),
    testMember(1, "Standby", { pod, nodeDrained: "is cordoned" }),
    testMember(2, "Unknown", { pod: { status } }),
  ];
  expect(leaveNode(members, goal, allow)).toMatchObject({
    reason: "DrainBlocked",
    message: expect.stringMatching(/^The node of m-1 is cordoned, but its eviction waits for m-2/),
  });

  const pending = testMember(1, "Standby", {
    pod: { status: { phase: "Pending" } },
    nodeDrained: "is cordoned",
  });
  expect(leaveNode(members.with(1, pending), goal, allow).type).toBe("Nothing");
});

test("the drain of the only member doesn't count as blocked if it may be evicted", () => {
  const action = leaveNode(testMembers("P0!"), { ...goal, mayEvictOnlyMember: true }, keep);
  expect(action.type).toBe("Nothing");
});
