import type { V1PersistentVolumeClaim } from "@kubernetes/client-node";
import { expect, test } from "@jest/globals";
import type { Member } from "../../members/member.ts";
import { testMember } from "../../testing/test-members.ts";
import { nextAction, type Goal } from "../next-action.ts";
import { updateVolumeMarks } from "./volume-guard.ts";

const TERM = "2026-01-01T00:00:00Z";
const report = { reason: "", epoch: 1, since: TERM };
const found = { count: 1, newest: "/data/q" };

function member(role: "Standby" | "Syncing", quarantines?: { count: number }): Member {
  const listed = quarantines && { ...quarantines, isComplete: role === "Standby" };
  const own = { ...report, role, quarantines: listed };
  return testMember(1, role, { report: own, hasError: role === "Syncing" });
}

const MEMBERS = {
  clean: member("Standby", { count: 0 }),
  quarantined: member("Standby", found),
  unlisted: member("Standby"),
  failing: member("Syncing", { count: 0 }),
  failingQuarantined: member("Syncing", found),
  silent: testMember(1, "Unknown", { podFailure: "CrashLoopBackOff" }),
};

function claim(created: string, annotations = {}): V1PersistentVolumeClaim {
  const metadata = {
    name: "data-m-1",
    labels: { "metamaster.io/cluster": "m" },
    creationTimestamp: new Date(created),
    annotations,
  };
  return { metadata, status: { phase: "Bound" } };
}

const CLAIMS = {
  old: claim("2025-01-01"),
  new: claim("2026-01-02"),
  noted: claim("2026-01-02", { "metamaster.io/quarantine": "/data/q" }),
};

function primary(hasTails: boolean): Member {
  const successor = { member: "m-1", hasTails };
  return testMember(0, "Primary", { report: { ...report, role: "Primary", successor } });
}

const goal: Goal = {
  currentReplicas: 2,
  replicas: 2,
  revision: "new",
  updatePolicy: "OnDelete",
  maxLagSeconds: 10,
  switchover: undefined,
};
const volumes: Goal["volumes"] = {
  states: new Map([["m-1", "Outdated"]]),
  isOffered: true,
  isRollingOut: false,
  policy: "Automatic",
  minReadyMs: 0,
  nowMs: Date.parse("2027-01-01"),
};

function annotated(each: Member, key: string): Member {
  return { ...each, pod: { metadata: { annotations: { [`metamaster.io/${key}`]: "true" } } } };
}

const going = (each: Member, more: Partial<Goal>, hasTails = false): string =>
  Object.entries(CLAIMS)
    .filter(([, own]) => {
      const action = nextAction([primary(hasTails), each], { ...goal, ...more, claims: [own] });
      if (action.type === "Wait") expect(action.message).toMatch(/^The volume of m-1 stays/);
      return action.type === (hasTails ? "MarkVolume" : "DeletePod");
    })
    .map(([key]) => key)
    .join(" ");

/** The claims that go if the spec asks for it, and if a user does. */
test.each<[keyof typeof MEMBERS, string, string]>([
  ["clean", "old new noted", "old new noted"],
  ["quarantined", "", ""],
  ["unlisted", "new", "old new"],
  ["failing", "new noted", "old new noted"],
  ["failingQuarantined", "", ""],
  ["silent", "new", "old new"],
])("a member that is %s loses the claims [%s], and on request [%s]", (name, bySpec, byUser) => {
  expect(going(MEMBERS[name], { volumes })).toBe(bySpec);
  expect(going(MEMBERS[name], { volumes }, true)).toBe(bySpec);
  expect(going(annotated(MEMBERS[name], "new-volume"), {})).toBe(byUser);
  // The operator's own mark is no request.
  expect(going(annotated(MEMBERS[name], "volume-outdated"), { volumes })).toBe(bySpec);
  expect(going(annotated(MEMBERS[name], "volume-outdated"), {})).toBe("");
});

const marked = annotated(MEMBERS.clean, "volume-outdated");

test.each<[string, Member, keyof typeof CLAIMS, string[], object[]]>([
  [
    "a quarantine is noted",
    MEMBERS.quarantined,
    "old",
    [],
    [{ "metamaster.io/quarantine": "/data/q" }],
  ],
  ["a quarantine is noted once", MEMBERS.quarantined, "noted", [], []],
  ["the note outlasts the member", MEMBERS.silent, "noted", [], []],
  [
    "the note goes with the quarantine",
    MEMBERS.clean,
    "noted",
    [],
    [{ "metamaster.io/quarantine": null }],
  ],
  ["the mark of an outdated volume stays", marked, "old", ["m-1"], []],
  [
    "the mark goes if the change is taken back",
    marked,
    "old",
    [],
    [{ "metamaster.io/volume-outdated": null }],
  ],
])("%s", async (_name, each, own, outdated, expected) => {
  const patches: unknown[] = [];
  const patch = async (_object: unknown, body: unknown): Promise<void> => void patches.push(body);
  await updateVolumeMarks([each], [CLAIMS[own]], new Set(outdated), { patch });
  expect(patches).toEqual(expected.map((annotations) => ({ metadata: { annotations } })));
});
