import { expect, test } from "@jest/globals";
import { withLastLogLines } from "../../../../api/src/failure-causes.ts";
import type { RolloutStatus } from "../../../../crds/src/index.ts";
import type { Member } from "../../members/member.ts";
import { render } from "../../objects/cluster-objects.ts";
import { testCluster } from "../../testing/test-cluster.ts";
import { testMember } from "../../testing/test-members.ts";
import { message } from "../../testing/test-status.ts";
import { changeDigest } from "../../objects/rendering.ts";
import { planRollout } from "./rollout-plan.ts";
import { judgeCanary } from "./verdict.ts";

const settings = JSON.stringify({ fallback: "m-0", timeoutSeconds: 5, ports: [] });
const metadata = { annotations: { "metamaster.io/canary": settings } };

function member(
  ordinal: number,
  epoch: number,
  isPrimary: boolean,
  more: Partial<Member> = {},
): Member {
  const role = isPrimary ? "Primary" : "Standby";
  const canary = ordinal === 1 ? { revision: "next", pod: { metadata } } : {};
  const report = { role, reason: "", epoch, since: "2026-01-01T00:00:00Z" } as const;
  return testMember(ordinal, role, { report, ...canary, ...more });
}

const old = (epoch: number): Member[] => [member(0, epoch, true), member(1, epoch, false)];
const leading = (epoch: number, more: Partial<Member> = {}): Member[] => [
  member(0, epoch, false),
  member(1, epoch, true, more),
];

/** The status after these observations, which are 15 s apart. */
function statusAfter(...observations: readonly Member[][]): RolloutStatus | undefined {
  const facts = { cluster: testCluster(), revision: "next", change: "c" };
  let before: RolloutStatus | undefined;
  for (const [index, members] of observations.entries()) {
    before = judgeCanary({ ...facts, members, before, nowMs: index * 15_000 });
  }
  return before;
}

const unreached = leading(2, { serving: false });

test.each<[string, Member[][], RolloutStatus["state"]]>([
  ["never becomes an endpoint", [old(1), unreached, unreached, unreached], "Failed"],
  [
    "is no endpoint for a moment",
    [old(1), leading(2), leading(2), unreached, unreached],
    "Proving",
  ],
  ["loses its term once without a verdict", [old(1), leading(2), old(3)], "Preparing"],
  ["loses its term twice, unseen", [old(1), old(3), old(5)], "Failed"],
  ["stays a standby in two failovers", [old(1), old(2), old(3)], "Preparing"],
])("a canary that %s", (_what, observations, state) => {
  expect(statusAfter(...observations)?.state).toBe(state);
});

test("the proof starts again with each term, and after each moment without clients", () => {
  const sinceOf = (...last: Member[][]): number =>
    Date.parse(statusAfter(old(1), leading(2), ...last)?.servingSince ?? "");
  expect(sinceOf(leading(2))).toBe(15_000);
  expect(sinceOf(leading(3))).toBe(30_000);
  expect(sinceOf(unreached, leading(2))).toBe(45_000);
});

test.each([
  ["Ended", "it did not serve", "it exited with code 7", false],
  ["Exited", "it exited with code 1", "it exited with code 1", false],
  ["NotServing", "its process has ended", "its process has ended", true],
  ["OfALaterVersion", "it did not serve", "it did not serve", false],
])("the cause %s decides what is shown, not the words", (cause, reason, shown, isSlow) => {
  const cluster = testCluster();
  const ended = { name: cluster.spec.masterContainer, lastState: { terminated: { exitCode: 7 } } };
  const container = { ...ended, image: "", imageID: "", ready: false, restartCount: 1 };
  const pod = { metadata, status: { containerStatuses: [container] } };
  const failedCanary = { member: "m-1", epoch: 2, cause, reason };
  const report = { role: "Primary", reason: "", epoch: 3, since: "", failedCanary } as const;
  const members = [member(0, 3, true, { report }), member(1, 3, false, { pod })];
  const rollout = statusAfter(old(1), leading(2), members);
  expect(rollout).toMatchObject({ state: "Failed", cause, reason: shown });
  const text = message("Degraded", members, { cluster: { ...cluster, status: { rollout } } });
  expect(text).toContain(`failed on m-1: ${shown}.`);
  expect(text?.includes("spec.update.startTimeout")).toBe(isSlow);
});

const crashed = { terminated: { exitCode: 7, message: "a mistake\n" } };
const stopped = { terminated: { exitCode: 143, message: "starting\n" } };

test.each<[string, object[]]>([
  [
    "its next container was stopped",
    [{ lastState: crashed, state: { terminated: { exitCode: 143 } } }],
  ],
  ["its next container has written others", [{ lastState: crashed, state: stopped }]],
  ["they are reported late", [{ state: { terminated: { exitCode: 7 } } }, { lastState: crashed }]],
])("the status has the last lines of a master if %s", (_what, states) => {
  const name = testCluster().spec.masterContainer;
  const container = { name, image: "", imageID: "", ready: false, restartCount: 1 };
  const failedCanary = { member: "m-1", epoch: 2, cause: "Ended", reason: "" };
  const report = { role: "Primary", reason: "", epoch: 3, since: "", failedCanary } as const;
  const observations = states.map((state) => {
    const pod = { metadata, status: { containerStatuses: [{ ...container, ...state }] } };
    return [member(0, 3, true, { report }), member(1, 3, false, { pod })];
  });
  expect(statusAfter(old(1), leading(2), ...observations)).toMatchObject({
    reason: "it exited with code 7",
    lastLines: "a mistake",
  });
});

test.each<[string, object]>([
  ["the failed run", { state: crashed }],
  ["both runs", { lastState: crashed, state: stopped }],
  ["only the next run", { lastState: stopped }],
  ["a silent next run", { lastState: { terminated: { exitCode: 143 } } }],
  ["no run", {}],
])("Degraded has the lines that the sidecar saw, if the pod shows %s", (_what, state) => {
  const cluster = testCluster();
  const name = cluster.spec.masterContainer;
  const container = { name, image: "", imageID: "", ready: false, restartCount: 1, ...state };
  const pod = { metadata, status: { containerStatuses: [container] } };
  const reason = withLastLogLines("it exited with code 7", `${"a line\n".repeat(100)}a mistake`);
  const failedCanary = { member: "m-1", epoch: 2, cause: "Exited", reason };
  const report = { role: "Primary", reason: "", epoch: 3, since: "", failedCanary } as const;
  const members = [member(0, 3, true, { report }), member(1, 3, false, { pod })];
  const rollout = statusAfter(old(1), leading(2), members);
  const text = message("Degraded", members, { cluster: { ...cluster, status: { rollout } } });
  expect(text).toContain('a line | a mistake". The operator rolled back');
  expect(text).toContain("rollout undo");
});

test.each([true, false])("a canary whose switchover may go back is unproven: %s", (mayGoBack) => {
  const base = testCluster();
  const stored = { ...render(base, "image"), revision: "new" };
  const candidate = { ...stored, inputs: "next", revision: "next" };
  const rollout = { ...statusAfter(old(1), leading(2))!, change: changeDigest(base, candidate) };
  const report = { ...member(1, 2, true).report!, isCompletingSwitchover: mayGoBack };
  const facts = { cluster: { ...base, status: { rollout } }, members: leading(2, { report }) };
  const plan = planRollout({ ...facts, stored, candidate, currentReplicas: 2, nowMs: 600_000 });
  expect(plan.proven.revision).toBe(mayGoBack ? "new" : "next");
});
