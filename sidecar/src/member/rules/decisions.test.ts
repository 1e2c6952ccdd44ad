import { describe, expect, test } from "@jest/globals";
import { MetaMasterError, type ErrorCode } from "../../base/errors.ts";
import {
  afterFollowError,
  afterMasterFailure,
  afterSyncError,
  isUnusable,
  switchoverRefusal,
} from "./decisions.ts";

function failure(code: ErrorCode): MetaMasterError {
  return new MetaMasterError(code, "x");
}

describe("after an error while following", () => {
  const table: readonly [string, Error, boolean, string][] = [
    ["the bucket is away", failure("BucketTimeout"), false, "Retry"],
    [
      "the credentials are rejected and may be fixed",
      failure("BucketAccessDenied"),
      false,
      "Retry",
    ],
    ["the disk is full", failure("DiskFull"), true, "Retry"],
    ["something unexpected", new TypeError("x"), true, "Retry"],
    ["the log was trimmed too far", failure("TrimmedAway"), false, "Resync"],
    ["applied data could not be synced", failure("SyncFailed"), true, "Resync"],
    ["a file of the file set is missing", failure("FileNotFound"), false, "Resync"],
    ["damage on this disk, the first time", failure("LocalDamaged"), false, "Resync"],
    ["damage on this disk, again at the same slot", failure("LocalDamaged"), true, "Resync"],
    ["an incomplete file set, the first time", failure("ImageIncomplete"), false, "Resync"],
    ["an entry that fails its check", failure("EntryCorrupt"), false, "Resync"],
    ["the same entry again", failure("EntryCorrupt"), true, "CorruptHistory"],
    ["an entry that breaks the chain, the first time", failure("ChainBroken"), false, "Resync"],
    ["an entry that breaks the chain, again", failure("ChainBroken"), true, "CorruptHistory"],
    ["a slot missing in the middle", failure("LogGap"), false, "LogGap"],
    ["entries of a later release", failure("FormatTooNew"), false, "FormatTooNew"],
    ["entries of another cluster", failure("ForeignCluster"), false, "ForeignCluster"],
    [
      "another process under the same name",
      failure("DuplicateIdentity"),
      false,
      "DuplicateIdentity",
    ],
  ];

  test.each(table)("%s", (_name, error, again, expected) => {
    const decided = afterFollowError(error);
    const repeated = again && decided.action === "Resync" ? decided.haltIfRepeated : undefined;
    expect(decided.action === "Halt" ? decided.reason : (repeated ?? decided.action)).toBe(
      expected,
    );
  });
});

describe("after an error while comparing the disk with the log", () => {
  const table: readonly [string, Error, string][] = [
    ["the bucket is away", failure("BucketTimeout"), "Retry"],
    ["the log was trimmed during a restore", failure("TrimmedAway"), "Retry"],
    ["no access to a file", failure("FileDenied"), "Retry"],
    ["databases without history", failure("AdoptionRefused"), "AdoptionRefused"],
    ["databases of another cluster", failure("ForeignDatabase"), "ForeignDatabase"],
    ["a damaged table", failure("TableCorrupt"), "CorruptHistory"],
    ["the directory of another cluster", failure("ForeignCluster"), "ForeignCluster"],
  ];

  test.each(table)("%s", (_name, error, expected) => {
    const decided = afterSyncError(error);
    expect(decided.action === "Halt" ? decided.reason : decided.action).toBe(expected);
  });
});

test.each([
  ["an unsupported feature", failure("BlobReferencesInWal"), true],
  ["the bucket denies access", failure("BucketAccessDenied"), false],
  ["the bucket is away", failure("BucketTimeout"), false],
  ["an error with its own halt reason", failure("ForeignCluster"), false],
  ["a bug", new Error("x"), false],
])("an epoch can't be opened because of this disk: %s", (_name, error, expected) => {
  expect(isUnusable(error)).toBe(expected);
});

test.each([
  [{ nowMs: 1000 }, "Restart"],
  [{ nowMs: 30_999 }, "Restart"],
  [{ nowMs: 31_000 }, "StepDown"],
  [{ restartGraceMs: 0 }, "StepDown"],
  [{ isOnProbation: true }, "StepDown"],
  [{ nowMs: 31_000, isOfDisk: true }, "Restart"],
  [{ failedStarts: 3 }, "Restart"],
  [{ failedStarts: 2, hasFailedElsewhere: true }, "Restart"],
  [{ failedStarts: 3, hasFailedElsewhere: true }, "StepDown"],
] as const)("a master that fails since 1 s, with 30 s of grace and %o: %s", (facts, expected) => {
  const times = { nowMs: 1000, failingSinceMs: 1000, restartGraceMs: 30_000 };
  const usual = { ...times, isOnProbation: false, failedStarts: 0, hasFailedElsewhere: false };
  expect(afterMasterFailure({ ...usual, isOfDisk: false, ...facts })).toBe(expected);
});

test.each([
  ["fine", {}, undefined],
  ["a standby", { role: "Standby" }, "NotPrimary"],
  ["still opening", { role: "Promoting" }, "NotPrimary"],
  ["to itself", { to: "me" }, "AlreadyPrimary"],
  ["under way", { pending: true }, "SwitchoverRefused"],
] as const)("a switchover: %s", (_name, facts, expected) => {
  const usual = {
    role: "Primary",
    member: "me",
    to: "other",
    pending: false,
    hasBacklog: false,
  };
  expect(switchoverRefusal({ ...usual, ...facts })?.code).toBe(expected);
});
