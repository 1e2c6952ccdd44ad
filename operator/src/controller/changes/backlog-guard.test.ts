import { expect, test } from "@jest/globals";
import { NEW_VOLUME_ANNOTATION } from "../../../../api/src/labels.ts";
import type { Member } from "../../members/member.ts";
import type { MemberReport } from "../../members/status-client.ts";
import { disruptionBudget } from "../../objects/disruption-budget.ts";
import { testCluster } from "../../testing/test-cluster.ts";
import { actionText, testMember } from "../../testing/test-members.ts";
import {
  cantConnect,
  notDurable,
  standbyWithoutBucket,
  withBacklog,
} from "../../testing/test-reports.ts";
import { member } from "../../testing/test-status.ts";
import type { Action } from "../action.ts";
import { nextAction, type Goal } from "../next-action.ts";
import { budgetTerms } from "../placement/budget-terms.ts";
import { guardBacklog } from "./backlog-guard.ts";

// The rule: while the tails stand in for the bucket, nothing removes or restarts meta-0, the primary,
// or meta-1, its successor, and the status says why a change waits.

type Report = Partial<MemberReport>;

const cluster = testCluster({ replicas: 3 });
const named = { primary: "meta-0", successor: { member: "meta-1", hasTails: true } };
const cutOff = { ...named, ...standbyWithoutBucket };

function trio(primary: Report, successor: Report, third: Report): Member[] {
  return [
    member(0, "Primary", primary),
    member(1, "Standby", successor),
    member(2, "Standby", third),
  ];
}

const HEALTHY = trio(named, named, named);
const OUTAGES: Record<string, Member[]> = {
  "no member reaches the bucket": trio(withBacklog("meta-1"), cutOff, cutOff),
  "only the primary lacks the bucket": trio(withBacklog("meta-1"), named, named),
  "the backlog is full": trio(withBacklog("meta-1", { roomSeconds: 0 }), cutOff, cutOff),
  "the backlog is being uploaded": trio(withBacklog("meta-1", { isUploading: true }), named, named),
  "a primary of 0.4.0 lacks the bucket": trio({ ...named, problems: [notDurable] }, named, named),
  "the successor's sidecar has restarted": trio(withBacklog("meta-1"), {}, cutOff).with(
    1,
    member(1, "Syncing", { problems: [cantConnect] }),
  ),
  "the primary doesn't answer the operator": trio({}, cutOff, cutOff).with(
    0,
    testMember(0, "Unknown", { name: "meta-0", maybePrimary: true }),
  ),
};

interface Change {
  readonly goal?: Partial<Goal>;
  /** What is different about each member, by its ordinal. */
  readonly members?: Readonly<Record<number, Partial<Member>>>;
  /** The operator's action while the bucket works. */
  readonly usual: string;
}

const old = { revision: "old" };
const drained = { nodeDrained: "is cordoned" };
const pod = { metadata: { annotations: { [NEW_VOLUME_ANNOTATION]: "true" } } };
const CHANGES: Record<string, Change> = {
  "a rollout of the successor": { members: { 1: old }, usual: "DeletePod meta-1" },
  "a rollout of the primary": { members: { 0: old }, usual: "Switchover meta-1" },
  "a requested switchover": {
    goal: { switchover: { target: "meta-1", maxLagSeconds: 10 } },
    usual: "Switchover meta-1",
  },
  "a drain of the primary's node": { members: { 0: drained }, usual: "Switchover meta-1" },
  "a drain of all nodes": {
    members: { 0: drained, 1: drained, 2: drained },
    usual: "DeletePod meta-2",
  },
  "scaling to one member": { goal: { replicas: 1 }, usual: "SetReplicas 1" },
  "scaling to zero": { goal: { replicas: 0 }, usual: "SetReplicas 0" },
  "a new volume for the third member": { members: { 2: { pod } }, usual: "DeletePod meta-2" },
};

function actionFor(members: readonly Member[], change: Omit<Change, "usual">): Action {
  const goal: Goal = {
    currentReplicas: 3,
    replicas: 3,
    switchover: undefined,
    revision: "new",
    updatePolicy: "StandbysFirst",
    maxLagSeconds: 10,
    ...change.goal,
  };
  const changed = members.map((each) => ({ ...each, ...change.members?.[each.ordinal] }));
  return guardBacklog({ cluster, members: changed, currentReplicas: 3 }, nextAction(changed, goal));
}

const outages = Object.entries(OUTAGES);
const cells = Object.entries(CHANGES).flatMap(([what, change]) =>
  outages.map(([outage, members]) => ({ what, change, outage, members })),
);

test.each(cells)("$what waits while $outage", ({ change, members }) => {
  const action = actionFor(members, change);
  // Only a primary that answers shows that its node is being drained.
  const isUnnoticed = members[0]?.report === undefined && change.members?.[0] === drained;
  const waits = {
    type: "Wait",
    message: expect.stringMatching(/^Changes wait .* meta-0 and meta-1/),
  };
  expect(action).toMatchObject(isUnnoticed ? { type: "Nothing" } : waits);
});

test.each(Object.entries(CHANGES))(
  "%s goes ahead if only standbys lack the bucket",
  (_, change) => {
    expect(actionText(actionFor(HEALTHY, change))).toBe(change.usual);
    const action = actionFor(trio(named, named, cutOff), change);
    expect(JSON.stringify(action)).not.toContain("Changes wait");
  },
);

const OTHER_ACTIONS: Action[] = [
  { type: "MarkVolume", pod: "meta-1", message: "" },
  { type: "DeletePod", pod: "meta-1", withVolume: true, message: "" },
  { type: "DeletePod", pod: "meta-0", graceSeconds: 1, message: "" },
];

test.each(outages)("while %s, members may only be added", (_, members) => {
  for (const action of OTHER_ACTIONS) {
    expect(guardBacklog({ cluster, members, currentReplicas: 3 }, action).type).toBe("Wait");
  }
  expect(actionText(actionFor(members, { goal: { replicas: 4 } }))).toBe("SetReplicas 4");
});

test.each(outages)(
  "while %s, the budget keeps both pods, even if they aren't ready",
  (_, members) => {
    const { spec } = disruptionBudget(cluster, budgetTerms(cluster, 3, members, []));
    expect(spec).toMatchObject({
      minAvailable: 2,
      unhealthyPodEvictionPolicy: "IfHealthyBudget",
      selector: { matchExpressions: [{ operator: "NotIn", values: ["meta-2"] }] },
    });
  },
);

test("without a primary, a pod may be replaced, but not its volume", () => {
  const members = trio({}, cutOff, cutOff).with(
    0,
    member(0, "Syncing", { problems: [cantConnect] }),
  );
  const types = OTHER_ACTIONS.map(
    (action) => guardBacklog({ cluster, members, currentReplicas: 3 }, action).type,
  );
  expect(types).toEqual(["Wait", "Wait", "DeletePod"]);
});
