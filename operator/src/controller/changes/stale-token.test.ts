import { expect, test } from "@jest/globals";
import { problemFrom } from "../../../../sidecar/src/base/testing/test-problems.ts";
import { actionText, testMembers } from "../../testing/test-members.ts";
import { cantSave } from "../../testing/test-reports.ts";
import { replaceStaleToken } from "./stale-token.ts";

const rejected = problemFrom("Election", "KubeTokenRejected", "Can't read or take the Lease: 401");
const denied = problemFrom(
  "Election",
  "KubeAccessDenied",
  "The service account's token lacks a right.",
);

test.each([
  ["P0^ S1^ S2^", "m", 2000, "DeletePod m-1"],
  ["P0^ S1 S2^", "m", 2000, "DeletePod m-2"],
  ["P0^ S1- S2^", "m", 2000, "Nothing"],
  ["P0^ S1 H2^", "m", 2000, "Nothing"],
  ["P0 S1^", "m", 1000, "Nothing"],
  ["P0 S1^", "other", 2000, "Nothing"],
])("%s from 1000 ms, with the account %s from %d ms: %s", (text, name, createdMs, expected) => {
  const pod = {
    metadata: { creationTimestamp: new Date(1000) },
    spec: { serviceAccountName: "m", containers: [] },
  };
  const members = testMembers(text).map((member) => {
    const problems = [cantSave, member.hasError ? rejected : denied];
    const report = { role: "Standby", reason: "", epoch: 1, since: "", problems } as const;
    return { ...member, pod, report };
  });
  const account = { metadata: { name, creationTimestamp: new Date(createdMs) } };
  expect(actionText(replaceStaleToken(members, [account]))).toBe(expected);
});
