import { expect, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import { haltAdvice, haltFor, haltReasons } from "../../member/rules/halt-reasons.ts";
import { problem } from "../../member/successor/successor-status.ts";
import { statusExitCode, statusText } from "./status-text.ts";
import { problemFrom } from "../../base/testing/test-problems.ts";

const denied = problemFrom("Log", "BucketAccessDenied", "Slot 7 is not in the bucket yet: 403");
const away = problemFrom("Bucket", "BucketUnavailable", "503");
const full = problemFrom("Disk", "DiskFull", "The bucket is fine, the disk is full.");
const missing = problemFrom("Shipping", "DatabaseMissing", "There is no database.");
const paused = problemFrom("Master", "MasterPaused", "The master is paused.");
const oldCa = problemFrom("Files", "ReloadFailed", "An earlier CA is in use.");
const leads = { name: "a", role: "Primary", canTakeOver: false, ageSeconds: 0, isSilent: false };
const follows = { name: "b", role: "Standby", canTakeOver: true, ageSeconds: 50, isSilent: false };

test.each([
  [
    { acknowledgedWrites: { state: "Async", reason: "Async", message: "Only" } },
    /^durability Async: Only/m,
  ],
  [{ acknowledgedWrites: { state: "Unknown", reason: "NoSyncYet" } }, /^UNPROVEN +NoSyncYet/m],
  [{ acknowledgedWrites: { reason: "NeverSyncs" } }, /^NOT PROTECTED NeverSyncs/m],
  [{ acknowledgedWrites: { durable: true, cautions: ["Look."] } }, /^caution +Look.$/m],
  [{ ship: { durableLagBytes: 0 } }, /^lag +none$/m],
  [
    { ship: { durableLagBytes: 2048, tableLagBytes: 2048, tableSecondsLeft: 21 } },
    /^lag +none\ntables +2.*KiB to upload, about 21 s left$/m,
  ],
  [
    { ship: { awaitedFile: { path: "a.tar", bytes: 9, otherFiles: 2, seconds: 3 } } },
    /^delayed .* a\.tar and other/m,
  ],
  [
    { ship: { awaitedFile: { path: "a.tar", bytes: 9, otherFiles: 0, seconds: 0.1 } } },
    /^lag .*\ncheckpoint/m,
  ],
  [{ downloadLagBytes: 2048 }, /^tables +2.*KiB to download$/m],
  [{ ship: { firstUpload: { doneBytes: 1, totalBytes: 9 } } }, /^UPLOADING +1 .* of 9 /m],
  [{ ship: { durableLagBytes: 0 }, problems: [denied] }, /^lag .*the bucket fails$/m],
  [{ ship: { durableLagBytes: 0 }, problems: [full, away] }, /^lag .*the bucket fails$/m],
  [{ ship: { durableLagBytes: 0 }, problems: [full] }, /^lag +none$/m],
  [
    { problems: [full, denied, oldCa] },
    /^error +The bucket is .*\nerror +Slot 7 .*\nwarning +An earlier CA/m,
  ],
  [{ problems: [{ ...full, source: "OfLaterVersion" }] }, /^error +The bucket is fine/m],
  [{ ineligibleReason: "LogUnread", problems: [oldCa] }, /^waiting +for the log/m],
  [{ role: "Primary", lastFailover: { epoch: 1 } }, /^takeover +epoch 1/m],
  [{ role: "Standby", lastFailover: { epoch: 1 } }, /last became primary, in epoch 1/],
  [{ ineligibleReason: "MasterLoading" }, /^waiting +for the master to load/m],
  [{ ineligibleReason: "AdoptionPending" }, /^waiting .*`metamaster init`/m],
  [{ backup: {} }, /^backup +none yet/m],
  [{ backup: { id: "1-9", time: "then", ageSeconds: 45 } }, /^backup .* 1-9, is 45 s old/m],
  [{ backup: { error: "Can't read" } }, /^BACKUP +Can't read$/m],
  [{ verification: { repaired: 1 } }, /damaged files repaired: 1$/m],
  [{ quarantines: { count: 1, newest: "/q/a" } }, /^quarantine data .* in \/q\/a$/m],
  [{ quarantines: { count: 3, newest: "/q/c" } }, /in \/q\/c and 2 more$/m],
  [{ acknowledgedWrites: { state: "Idle", reason: "NoSyncYet" } }, /^durability NoSyncYet/m],
  [{ masterStart: { elapsedMs: 45_000, lastMs: 2000 } }, /starting for 45 s, .* took 2.0 s$/m],
  [{ members: [{ ...follows, isSilent: true }] }, /^members +b +silent for 50 s, last reported/m],
  [{ requests: { puts: 0, gets: 2e6 } }, /^requests .* from 1 member .* 0.8 USD on S3$/m],
  [
    {
      members: [
        { ...leads, requests: { puts: 70e6, gets: 1e6, cause: "Barriers" } },
        { ...follows, requests: { puts: 0, gets: 79e6 } },
        { ...follows, name: "c", isSilent: true, requests: { puts: 0, gets: 79e6 } },
      ],
    },
    /^requests +70 million write and 80 million read requests a month from 2 members .* 382 USD on S3\n .*waitFor: Standby/m,
  ],
  [{ membersError: "403" }, /^members +unknown: 403$/m],
  [{ successor: { hasTails: false } }, /^successor +none$/m],
  [{ successor: { member: "b" } }, /^successor +b$/m],
  [{ successor: { member: "b", hasTails: true } }, /^successor +b, whose disk/m],
  [{ successor: { member: "b" }, ship: { successorLagSeconds: 0 } }, /^ +It has every write/m],
  [{ successor: { member: "b" }, ship: { successorLagSeconds: 0.012 } }, /at most 12 ms behind/],
  [{ successor: { member: "b" }, ship: { successorLagSeconds: 75 } }, /at most 1 min 15 s behind/],
  [
    { members: [], successor: { problem: problem("NoStandbyConnected"), slowsWrites: true } },
    /^successor +none. NoStandbyConnected: .*\n +This slows down writes/m,
  ],
  [{ successor: { problem: problem("NoPeerAddress") } }, /^successor +none. NoPeerAddress: `peer/m],
  [{ successor: { member: "b", problem: problem("SameNode") } }, /b\nwarning +SameNode: /],
  [
    { successor: { member: "b", waitsFor: ["a", "b"], problem: problem("WaitingForTails") } },
    /^WAITING +for a or b\n.*metamaster accept-loss/m,
  ],
  [{ successor: { waitsFor: [] } }, /^WAITING +for a member with a tail$/m],
])("%j is shown as %s", (status, expected) => {
  expect(statusText(status)).toMatch(expected);
});

const primary = { role: "Primary", masterRunning: true };
const standby = { role: "Standby", position: { slot: 0 } };

test.each([
  [primary, 0],
  [standby, 0],
  [{ ...standby, quarantines: { count: 1, newest: "/q/a" } }, 0],
  [{ ...primary, problems: [oldCa] }, 0],
  [{ ...primary, successor: { problem: problem("NoStandbyConnected") } }, 0],
  [{ ...standby, successor: { problem: problem("PrimaryUnreachable") } }, 0],
  [{ ...primary, successor: { problem: problem("TailFailed") } }, 12],
  [{ ...standby, successor: { waitsFor: ["a"], problem: problem("WaitingForTails") } }, 12],
  [{ ...standby, successor: { waitsFor: [], problem: problem("TailDamaged") } }, 12],
  [{ ...primary, hasHealthCheck: false, masterStart: { lastMs: 5 } }, 0],
  [{ ...primary, acknowledgedWrites: { state: "Idle" } }, 0],
  [{ ...primary, ship: { firstUpload: { doneBytes: 1, totalBytes: 9 } } }, 11],
  [{ ...primary, masterStart: { elapsedMs: 0 } }, 12],
  [{ ...primary, problems: [full] }, 12],
  [{ ...primary, problems: [problemFrom("Master", "MasterUnreachable", "It hangs.")] }, 12],
  [{ ...primary, members: [leads, follows] }, 0],
  [{ ...primary, members: [leads] }, 13],
  [{ ...primary, members: [leads, { ...follows, isSilent: true }] }, 13],
  [{ ...primary, members: [leads, { ...follows, canTakeOver: false }] }, 13],
  [{ ...standby, members: [{ ...leads, isSilent: true }, follows] }, 13],
  [{ ...standby, members: [{ ...leads, isFailing: true }, follows] }, 13],
  [{ ...primary, isStopping: true }, 12],
  [{ ...primary, membersError: "403" }, 13],
  [{ role: "Halted", problems: [full] }, 3],
  [{ ...primary, acknowledgedWrites: { reason: "MasterStarting" } }, 11],
  [{ ...primary, problems: [missing, oldCa] }, 12],
  [{ ...primary, masterRunning: false }, 12],
  [{ ...standby, problems: [away] }, 12],
  [{ ...standby, ineligibleReason: "LogUnread" }, 12],
  [{ ...standby, verification: { damaged: ["db/000009.sst"] } }, 12],
  [{ ...standby, position: { slot: -1 } }, 12],
  [{ ...standby, ineligibleReason: "AdoptionPending" }, 12],
  [{ ...standby, role: "Syncing" }, 12],
  [{ ...primary, role: "Promoting" }, 12],
  [{ ...primary, backup: {} }, 0],
  [{ ...primary, backup: { error: "Can't read" } }, 13],
])("%j exits with %i", (status, code) => {
  expect(statusExitCode(status)).toBe(code);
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

const backlog = { bytes: 1 << 20, maxBytes: 1 << 30, ageSeconds: 200, isUploading: false };

test.each([
  ["continue", 0, [denied], 13, /^BACKLOG .* for 3 min\..* Writes continue\.$/m],
  ["continue while it is uploaded", 0, [], 13, /^BACKLOG/m],
  ["continue, but the disk fails", 0, [denied, full], 12, /^BACKLOG/m],
  ["can't reach a paused master", 0, [paused, denied], 12, /^BACKLOG .* New writes wait/m],
  ["wait", 6, [], 12, /^BACKLOG .* New writes wait/m],
])("a backlog is shown if writes %s", (_what, successorLagSeconds, problems, code, row) => {
  const successor = { member: "b", hasTails: true, backlog };
  const status = { ...primary, successor, ship: { successorLagSeconds }, problems };
  expect(statusText(status)).toMatch(row);
  expect(statusExitCode(status)).toBe(code);
});
