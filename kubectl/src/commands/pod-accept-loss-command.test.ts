import { expect, test } from "@jest/globals";
import type { Member } from "../../../operator/src/members/member.ts";
import { checkStillGone, waitingPod } from "./pod-accept-loss-command.ts";

const waiting = { successor: { waitsFor: ["m-0", "m-1"] } };
const plan = { oldPrimary: "m-0", ...waiting.successor };
const member = (name: string, role: string, report?: object, slot = 5): Member =>
  ({ name, role, report, slot }) as unknown as Member;

test("the command runs on the waiting standby that has read most", () => {
  const members = [
    member("m-2", "Standby", waiting, 4),
    member("m-3", "Standby", waiting),
    member("m-4", "Standby", {}, 6),
  ];
  expect(waitingPod(members)).toBe("m-3");
  expect(waitingPod(members.slice(2))).toBeUndefined();
});

test.each([
  ["doesn't answer", member("m-0", "Unknown")],
  ["is halted", member("m-0", "Halted", {})],
  ["has a new volume, and waits too", member("m-0", "Standby", waiting)],
])("a loss may be accepted if an owner %s", (_, owner) => {
  const members = [owner, member("m-2", "Syncing", {})];
  expect(() => checkStillGone(members, plan)).not.toThrow();
});

test.each(["Syncing", "Standby", "Primary"])(
  "a loss is refused while an owner is back as %s",
  (role) => {
    const members = [member("m-1", role, {})];
    expect(() => checkStillGone(members, plan)).toThrow(`m-1 is back as ${role}`);
  },
);

test("a loss is refused while the old primary can't stop its master, even if no tail is named", () => {
  const members = [member("m-0", "Halted", { halt: { reason: "MasterWillNotDie" } })];
  expect(() => checkStillGone(members, { ...plan, waitsFor: [] })).toThrow("m-0 is back");
});
