import type { V1StatefulSet } from "@kubernetes/client-node";
import { expect, test } from "@jest/globals";
import { clusterObjects, render } from "../objects/cluster-objects.ts";
import { offeredRevision } from "../objects/rendering.ts";
import { servedPorts } from "../objects/served-ports.ts";
import { testCluster } from "../testing/test-cluster.ts";
import { actionText, testMembers } from "../testing/test-members.ts";
import { wait } from "./action.ts";
import { safeChange } from "./canary/safe-change.ts";
import { goalOf, maintenanceGoalOf, nextAction, type Goal } from "./next-action.ts";

const goal: Goal = {
  currentReplicas: 3,
  replicas: 3,
  switchover: undefined,
  revision: "new",
  updatePolicy: "StandbysFirst",
  maxLagSeconds: 10,
};
const switchover = { target: "m-1", maxLagSeconds: 10 };

test.each<[string, Partial<Goal>, string]>([
  ["P0 S1 S2", {}, "Nothing"],
  ["P0! S1 S2", { switchover }, "Switchover m-1"],
  ["P0! S1 S2", { replicas: 2 }, "Switchover m-1"],
  ["P0 S1' S2", { replicas: 2 }, "SetReplicas 2"],
  ["P0 S1~60 S2'", { switchover }, "DeletePod m-2"],
  ["P0 S1~60 S2", { switchover, replicas: 2 }, "SetReplicas 2"],
  ["S0 S1~60 P2", { switchover, replicas: 2 }, "Wait"],
  ["P0! S1~60 S2", { switchover }, "Switchover m-2"],
  ["P0! S1 S2", { switchover: { ...switchover, target: "m-7" } }, "Switchover m-1"],
  ["P0! S1% S2%", { replicas: 5 }, "SetReplicas 5"],
  ["P0! S1! S2!", {}, "DeletePod m-2"],
  ["P0 P1 S2'", { replicas: 1 }, "Wait"],
])("the first step for %s with %o: %s", (text, changes, expected) => {
  expect(actionText(nextAction(testMembers(text), { ...goal, ...changes }))).toBe(expected);
});

test("a pod that can't come back stays, and later steps continue", () => {
  const stays = wait("ChangeBlocked", "It stays.");
  const next = (text: string, changes: Partial<Goal>) =>
    nextAction(testMembers(text), { ...goal, ...changes }, (action) =>
      action.type === "DeletePod" ? stays : action,
    );
  expect(next("P0 S1 S2'", {})).toBe(stays);
  expect(next("P0! S1! S2!", {})).toMatchObject({ reason: "DrainBlocked" });
  expect(actionText(next("P0! S1! S2!", { replicas: 5 }))).toBe("SetReplicas 5");
});

test("no state of the members leads to the deletion of a primary with standbys, or removes it by scaling in", () => {
  const words = ["P", "S", "Y", "H", "U", "M", "F"].flatMap((role) =>
    ["", "'", "-", "!", "~60"].map((mark) => [role, mark]),
  );
  let checked = 0;
  for (const [a = "", am = ""] of words) {
    for (const [b = "", bm = ""] of words) {
      for (const replicas of [0, 1, 2, 3]) {
        const members = testMembers(`${a}0${am} ${b}1${bm}`);
        const action = nextAction(members, { ...goal, currentReplicas: 2, replicas });
        const primaries = members.filter(({ role }) => role === "Primary");
        if (action.type === "DeletePod") {
          expect(primaries.map(({ name }) => name)).not.toContain(action.pod);
        }
        if (action.type === "SetReplicas" && action.replicas > 0 && action.replicas < 2) {
          expect(primaries.some(({ ordinal }) => ordinal < action.replicas)).toBe(true);
        }
        if (action.type === "Switchover") {
          expect(members.find(({ name }) => name === action.target)?.role).toBe("Standby");
        }
        checked++;
      }
    }
  }
  expect(checked).toBe(35 * 35 * 4);
});

const set: V1StatefulSet =
  clusterObjects(testCluster(), {
    image: "i",
    replicas: 3,
    served: servedPorts({}),
    clusterWide: false,
  }).at(-1) ?? {};

test.each<[string, object, string, string, string]>([
  ["nothing changes", {}, "P0 S1 S2", "Nothing", "Nothing"],
  ["the spec has more replicas", { replicas: 5 }, "P0 S1 S2", "SetReplicas 5", "Nothing"],
  ["the spec has fewer replicas", { replicas: 1 }, "P0 S1 S2", "SetReplicas 1", "Nothing"],
  ["the spec has no replicas", { replicas: 0 }, "P0 S1 S2", "SetReplicas 0", "Nothing"],
  [
    "the spec requests a switchover",
    { switchover: { target: "m-2" } },
    "P0 S1 S2",
    "Switchover m-2",
    "Nothing",
  ],
  ["the primary's node is drained", {}, "P0! S1 S2", "Switchover m-1", "Switchover m-1"],
  ["the only member's node is drained", {}, "P0!", "Nothing", "Nothing"],
  ["that member may not be evicted", { primaryEviction: "AfterSwitchover" }, "P0!", "Wait", "Wait"],
  ["all members have the previous template", {}, "P0' S1' S2'", "DeletePod m-2", "Nothing"],
  ["one of them is broken", {}, "P0' S1' Y2'", "DeletePod m-2", "DeletePod m-2"],
  [
    "one of them is broken, but the user replaces pods",
    { update: { policy: "OnDelete" } },
    "P0' S1' Y2'",
    "Nothing",
    "Nothing",
  ],
])(
  "%s: the next step, and the one while the spec can't be applied",
  (_what, spec, text, normal, maintenance) => {
    const cluster = testCluster(spec);
    const members = testMembers(text).map((each) =>
      each.revision === "new" ? { ...each, revision: offeredRevision(set) ?? "" } : each,
    );
    const plan = safeChange({ cluster, members, set }, render(cluster, "i"), 0);
    const goals = [goalOf(cluster, set, plan), maintenanceGoalOf(cluster, set, members)];
    expect(goals.map((each) => actionText(nextAction(members, each)))).toEqual([
      normal,
      maintenance,
    ]);
  },
);

test.each([
  ["P0! S1 S2", "Switchover m-1"],
  ["P0' S1' Y2'", "Nothing"],
])("without a StatefulSet, the next step for %s: %s", (text, expected) => {
  const members = testMembers(text);
  const withoutSet = maintenanceGoalOf(testCluster(), undefined, members);
  expect(actionText(nextAction(members, withoutSet))).toBe(expected);
});
