import type { V1PersistentVolumeClaim } from "@kubernetes/client-node";
import { expect, test } from "@jest/globals";
import { primaryOf, type Member } from "../../members/member.ts";
import { claimTemplate, isOutdated } from "../../objects/claim-template.ts";
import { testCluster } from "../../testing/test-cluster.ts";
import { actionText, testMembers } from "../../testing/test-members.ts";
import type { Action } from "../action.ts";
import { replaceVolumes, type VolumeGoal, type VolumeState } from "./replace-volumes.ts";

const STATES: Readonly<Record<string, VolumeState>> = {
  c: "Current",
  o: "Outdated",
  u: "Unbound",
  d: "Deleting",
};

/** `volumes` has a letter of `STATES` for each member. */
function step(members: readonly Member[], volumes: string, more: Partial<VolumeGoal> = {}): Action {
  const states = new Map(members.map(({ name }, at) => [name, STATES[volumes[at] ?? ""]!]));
  const usual = { isOffered: true, isRollingOut: false, minReadyMs: 30_000, nowMs: 0 };
  return replaceVolumes(members, {
    volumes: { states, policy: "Automatic", ...usual, ...more },
    currentReplicas: volumes.length,
    maxLagSeconds: 10,
  });
}

test.each<[string, string, string, Partial<VolumeGoal>?]>([
  ["P0 S1 S2", "ccc", "Nothing"],
  ["P0 S1 S2", "ooo", "DeletePod m-2"],
  ["P0 S1 S2", "odo", "DeletePod m-1"],
  ["P0 S1 S2-", "ood", "Wait"],
  ["P0 S1", "ooc", "Wait"],
  ["P0 S1 Y2", "ooc", "Wait"],
  ["P0 S1 S2", "ooc", "DeletePod m-1"],
  ["P0 S1 S2", "occ", "Switchover m-1"],
  ["S0 P1 S2", "occ", "DeletePod m-0"],
  ["P0 S1 Y2^", "cco", "DeletePod m-2"],
  ["P0 S1 H2", "cco", "Wait"],
  ["P0", "o", "Wait"],
  ["U0 U1 U2", "uuu", "DeletePod m-0"],
  ["P0 S1 S2", "ooo", "Wait", { isOffered: false }],
  ["P0 S1 S2", "ooo", "Wait", { policy: "Held" }],
  ["P0 S1 S2", "occ", "Wait", { policy: "Supervised" }],
  ["P0 S1 S2", "ooo", "Wait", { isRollingOut: true }],
])("%s with the volumes %s: %s", (members, volumes, expected, more = {}) => {
  expect(actionText(step(testMembers(members), volumes, more))).toBe(expected);
});

test("a member that fails on its new volume stops the replacement", () => {
  const stopped = { reason: "ChangeBlocked", message: expect.stringContaining("m-2") };
  expect(step(testMembers("P0 S1 Y2^"), "ooc")).toMatchObject(stopped);
  const pod = { metadata: { creationTimestamp: new Date(0) } };
  const pending = testMembers("P0 U1").map((each) => ({ ...each, pod }));
  expect(step(pending, "oc", { nowMs: 60_000 })).toMatchObject({ reason: "Updating" });
  expect(step(pending, "oc", { nowMs: 180_000 })).toMatchObject({ reason: stopped.reason });
});

test("the last old volume stays until the new primary has served for a while", () => {
  const report = { role: "Primary", reason: "", epoch: 2, since: "1970-01-01T00:00:00Z" } as const;
  const members = testMembers("S0 P1").map((each) =>
    each.ordinal === 1 ? { ...each, report } : each,
  );
  const actions = [29_000, 30_000].map((nowMs) => actionText(step(members, "oc", { nowMs })));
  expect(actions).toEqual(["Wait", "DeletePod m-0"]);
});

test("in no state does a volume with data go without a primary, or before new ones are proven", () => {
  const kinds = ["P#", "P#^", "S#", "S#^", "S#/", "S#-", "Y#", "Y#^", "H#", "U#=", "U#*", "M#"];
  const cells = kinds.flatMap((kind) => ["c", "o"].map((volume) => [kind, volume] as const));
  const violations: string[] = [];
  for (const row of cells.flatMap((a) => cells.flatMap((b) => cells.map((c) => [a, b, c])))) {
    const words = row.map(([kind], at) => kind.replace("#", String(at)));
    const members = testMembers(words.join(" "));
    const volumes = row.map(([, volume]) => volume).join("");
    const action = step(members, volumes);
    if (action.type !== "DeletePod") continue;
    const [goes, stay] = [true, false].map((isGoing) =>
      row.filter((_, at) => (`m-${at}` === action.pod) === isGoing).map((cell) => cell.join("")),
    ) as [string[], string[]];
    const isSafe =
      primaryOf(members)?.hasError === false &&
      stay.every(
        (each) => /^[PS]#[co]$/.test(each) || (goes[0] === "Y#^o" && each.endsWith("o")),
      ) &&
      ["S#o", "Y#^o"].includes(goes[0] ?? "");
    if (!isSafe) violations.push(`${words.join(" ")} ${volumes}`);
  }
  expect(violations).toEqual([]);
});

/** `size class` */
function clusterWith(text: string): ReturnType<typeof testCluster> {
  const [storage, storageClassName] = text.split(" ");
  const spec = { storageClassName, resources: { requests: { storage } } };
  return testCluster({ volumeClaimTemplate: { spec } });
}

test.each<[before: string, claim: string, after: string, phase: string, expected: boolean]>([
  ["10Gi", "10Gi slow", "1Gi", "Bound", true],
  ["10Gi", "10Gi slow", "10240Mi", "Bound", false],
  ["10Gi", "10Gi slow", "20Gi", "Bound", false],
  ["10Gi", "10Gi slow", "20Gi", "Pending", true],
  ["10Gi", "10Gi slow", "10Gi fast", "Bound", true],
  ["10Gi", "10Gi slow", "10Gi slow", "Bound", false],
  ["10Gi fast", "10Gi fast", "10Gi", "Pending", true],
  ["100Ti", "100Ti slow", "10Gi", "Bound", true],
  // The request for 100Ti was rejected.
  ["100Ti", "10Gi slow", "10Gi", "Bound", false],
  // The claim was created or enlarged by hand.
  ["10Gi fast", "50Gi slow", "10Gi fast", "Bound", false],
  ["10Gi fast", "50Gi slow", "20Gi fast", "Bound", false],
])(
  "from %s, a claim of %s and a spec of %s (%s): replaced is %s",
  (before, own, after, phase, expected) => {
    const claim: V1PersistentVolumeClaim = {
      ...claimTemplate(clusterWith(before)),
      spec: claimTemplate(clusterWith(own)).spec!,
      status: { phase },
    };
    const { volumeClaimTemplate } = clusterWith(after).spec;
    expect(isOutdated(claim, volumeClaimTemplate)).toBe(expected);
    expect(isOutdated({ ...claim, metadata: {} }, volumeClaimTemplate)).toBe(false);
  },
);
