import { expect, test } from "@jest/globals";
import { MASTER_ANNOTATION } from "../../../../api/src/labels.ts";
import type { Member } from "../../members/member.ts";
import { actionText, testMembers } from "../../testing/test-members.ts";
import { tryCanary } from "./canary-step.ts";

const goal = {
  currentReplicas: 2,
  revision: "old",
  updatePolicy: "StandbysFirst",
  maxLagSeconds: 60,
} as const;
const canary = {
  revision: "new",
  settings: () => undefined,
  needsReadyMaster: true,
  isSupervised: false,
  proofSeconds: 30,
};

const since = "2026-01-01T00:00:00Z";

/** The container of the pod that ends right after each start. */
function failing(member: Member, name: string): Member {
  const terminated = { exitCode: 2, startedAt: new Date(since), finishedAt: new Date(since) };
  const status = { name, image: "", imageID: "", ready: false, restartCount: 1 };
  const pod = {
    metadata: { annotations: { [MASTER_ANNOTATION]: "master" } },
    status: { containerStatuses: [{ ...status, state: { terminated } }] },
  };
  return { ...member, pod, report: { role: "Promoting", reason: "", epoch: 2, since } };
}

test.each([
  ["S1?", "master", [], "DeletePod m-0"],
  ["S1", "helper", [], "Wait"],
  ["Y1", "master", [], "Wait"],
  ["S1", "master", ["notes"], "Wait"],
])(
  "the canary %s waits for a member whose %s fails, and excludes %j: %s",
  (text, container, excludedFiles, expected) => {
    const report = { role: "Standby", reason: "", epoch: 1, since, excludedFiles } as const;
    const members = testMembers(`M0' ${text}`).map((each) =>
      each.ordinal === 0 ? failing(each, container) : { ...each, report },
    );
    expect(actionText(tryCanary(members, goal, canary))).toBe(expected);
  },
);
