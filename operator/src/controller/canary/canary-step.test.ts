import { expect, test } from "@jest/globals";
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
  terms: () => undefined,
  needsReadyMaster: true,
  isSupervised: false,
  proofSeconds: 30,
};

test.each([
  ["M0' S1", "it ends right after its start", "DeletePod m-0"],
  ["M0' S1", undefined, "Wait"],
  ["M0' Y1", "it ends right after its start", "Wait"],
])("in %s, where the old master has the failure %s: %s", (text, podFailure, expected) => {
  const members = testMembers(text).map((each) =>
    each.ordinal === 0 ? { ...each, podFailure } : each,
  );
  expect(actionText(tryCanary(members, goal, canary))).toBe(expected);
});
