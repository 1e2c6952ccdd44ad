import { expect, test } from "@jest/globals";
import { MetaMasterError } from "../base/errors.ts";
import { haltAdvice, haltFor, haltReasons } from "../member/failures/halt-reasons.ts";
import { statusText } from "./status-text.ts";

test.each([
  [{ acknowledgedWrites: { reason: "Async", message: "Only" } }, /^durability Async: Only/m],
  [{ acknowledgedWrites: { state: "Unknown", reason: "NoSyncYet" } }, /^UNPROVEN +NoSyncYet/m],
  [{ acknowledgedWrites: { reason: "NeverSyncs" } }, /^NOT PROTECTED NeverSyncs/m],
  [{ acknowledgedWrites: { durable: true, cautions: ["Look."] } }, /^caution +Look.$/m],
  [{ ship: { durableLagBytes: 0 } }, /^lag +none$/m],
  [{ ship: { durableLagBytes: 0 }, bucketError: "403" }, /^lag .*the bucket fails$/m],
  [{ role: "Primary", lastFailover: { epoch: 1 } }, /^promotion +epoch 1/m],
  [{ role: "Standby", lastFailover: { epoch: 1 } }, /last became primary, in epoch 1/],
  [{ verification: { repaired: 1 } }, /damaged files repaired: 1$/m],
])("%j is shown as %s", (status, expected) => {
  expect(statusText(status)).toMatch(expected);
});

test.each([
  ["DuplicateIdentity", "DuplicateIdentity", {}, haltReasons.DuplicateIdentity.remedy],
  ["LocalUnusable", "ForeignFiles", { hint: "Move /a." }, "Move /a. Then restart this member."],
  ["CorruptHistory", "HistoryMismatch", { hint: "Restore it." }, "Restore it. Then resume."],
] as const)("the halt %s has one message and one remedy", (reason, code, options, advice) => {
  const halt = haltFor(new MetaMasterError(code, "It broke.", options), reason, 0);
  const text = statusText({
    reason: `${reason}: It broke.`,
    halt: { ...halt, ...haltReasons[reason], advice: haltAdvice(halt) },
  });
  expect(text.split("It broke.").slice(1)).toEqual([`\n           what to do: ${advice}`]);
});
