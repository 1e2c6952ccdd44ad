import { expect, test } from "@jest/globals";
import { actionText, testMember, testMembers } from "../testing/test-members.ts";
import { rollout, type RolloutGoal } from "./rollout.ts";

const goalFor = (text: string): RolloutGoal => ({
  currentReplicas: testMembers(text).length,
  revision: "new",
  updatePolicy: "StandbysFirst",
  maxLagSeconds: 10,
});

test.each([
  ["P0 S1 S2", "Nothing"],
  ["P0' S1' S2'", "DeletePod m-2"],
  ["P0' S1' S2-", "Wait"],
  ["P0' S1' Y2", "Wait"],
  ["P0' S1' S2", "DeletePod m-1"],
  ["P0' S1 S2", "Switchover m-1"],
  ["P0' S1~60 S2~60", "Wait"],
  ["S0' P1 S2", "DeletePod m-0"],
  ["P0'", "DeletePod m-0"],
  ["P0' S1'", "DeletePod m-1"],
  ["P0' U1' S2'", "DeletePod m-1"],
  ["U0*' S1' S2", "Wait"],
  ["U0*' S1'^ S2'", "Wait"],
  ["P0' H1' S2'", "Wait"],
  ["S0' S1'", "Wait"],
  ["P0' S1' U2", "Wait"],
  // The old template may be why a member doesn't sync. One that only doesn't answer may be healthy.
  ["P0' S1' Y2'", "DeletePod m-2"],
  ["Y0' Y1'", "DeletePod m-0"],
  ["Y0' Y1-", "Wait"],
  ["Y0'", "DeletePod m-0"],
  ["S0'^ Y1", "DeletePod m-0"],
  ["S0' Y1", "Wait"],
  ["P0 S1'^ Y2", "Wait"],
  ["M0' S1'", "Wait"],
  ["P0' U1'= S2'", "Wait"],
  // A template under which no member can be elected reaches one standby only.
  ["P0' S1' S2^", "Wait"],
  ["P0' S1^ S2", "Wait"],
  ["P0' S1'^ S2", "DeletePod m-1"],
  // A new standby that can't take over yet protects nothing, so the others stay.
  ["P0' S1' S2/", "Wait"],
  ["P0' S1/ S2", "Wait"],
  ["P0' S1'/ S2'", "DeletePod m-1"],
])("%s: %s", (text, expected) => {
  const members = testMembers(text);
  const goal = goalFor(text);
  expect(actionText(rollout(members, goal))).toBe(expected);
  expect(actionText(rollout(members, { ...goal, updatePolicy: "OnDelete" }))).toBe("Nothing");
  // No pod is replaced while another one is missing.
  const missing = rollout(members, { ...goal, currentReplicas: members.length + 1 });
  expect(actionText(missing)).toBe(expected === "Nothing" ? "Nothing" : "Wait");
});

test("a rollout that waits for a halted member says which pod to delete", () => {
  expect(rollout(testMembers("P0 S1 H2'"), goalFor("P0 S1 H2'"))).toMatchObject({
    message: expect.stringMatching(/^m-2 has halted .*kubectl delete pod m-2$/),
  });
  expect(rollout(testMembers("P0' S1' H2"), goalFor("P0' S1' H2"))).toMatchObject({
    message: "Waiting for m-2, which is Halted.",
  });
});

test("a corrected template replaces a standby whose container can't start, also without a primary", () => {
  const podFailure = "container master: ErrImagePull";
  const only = testMember(0, "Standby", { revision: "old", podFailure });
  expect(actionText(rollout([only], goalFor("S0'")))).toBe("DeletePod m-0");
});

test("a member that the operator can't read because of certificates is never replaced", () => {
  const tlsError = "the operator can't verify the member's certificate: it has expired";
  for (const revision of ["old", "new"]) {
    const members = [...testMembers("P0' S1'"), testMember(2, "Unknown", { tlsError, revision })];
    const remedy =
      revision === "old" ? ". Correct the certificates, or run: kubectl delete pod m-2" : ".";
    expect(rollout(members, goalFor("P0' S1' U2"))).toMatchObject({
      type: "Wait",
      message: `Waiting for m-2: ${tlsError}${remedy}`,
    });
  }
});

test("a rollout waits for a master that loads, and says so", () => {
  const members = testMembers("P0' S1' S2/").map(({ report, ...member }) => ({
    ...member,
    report: report && { ...report, ineligibleReason: "MasterLoading" },
  }));
  expect(rollout(members, goalFor("P0' S1' S2/"))).toMatchObject({
    type: "Wait",
    message: expect.stringMatching(
      /^Waiting until m-2 can .* until its master has loaded its state\.$/,
    ),
  });
});
