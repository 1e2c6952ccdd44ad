import { expect, test } from "@jest/globals";
import { NEW_VOLUME_ANNOTATION } from "../../../api/src/labels.ts";
import { testMembers } from "../testing/test-members.ts";
import { replaceRequestedVolume } from "./new-volume.ts";

test.each([
  ["P0 U1 S2", { type: "DeletePod", pod: "m-1", withVolume: true }],
  [
    "P0 U1- S2",
    { withVolume: true, graceSeconds: undefined, message: expect.stringContaining("--force") },
  ],
  ["P0 U1% S2", { withVolume: true, graceSeconds: 0 }],
  ["P0 U1-% S2", { withVolume: true, graceSeconds: 0 }],
  ["S0 U1-% S2", { type: "Wait", message: expect.stringContaining("there is no primary") }],
  ["S0 U1 S2", { type: "Wait", message: expect.stringContaining("there is no primary") }],
  ["S0 P1 S2", { type: "Wait", message: expect.stringContaining("Switch over") }],
])("a new volume for m-1 in %s: %o", (text, expected) => {
  const members = testMembers(text).map((member) => {
    const annotations = member.ordinal === 1 ? { [NEW_VOLUME_ANNOTATION]: "true" } : {};
    const nodeFailure = member.nodeNotReady ? "its node is not Ready" : undefined;
    return { ...member, nodeFailure, pod: { metadata: { annotations } } };
  });
  expect(replaceRequestedVolume(members)).toMatchObject(expected);
  expect(replaceRequestedVolume(testMembers(text))).toEqual({ type: "Nothing" });
});
