import { describe, expect, test } from "@jest/globals";
import { MetaMasterError, type ErrorCode } from "../../base/errors.ts";
import { isClearedByRestart, haltFor, haltReasonFor } from "./halt-reasons.ts";

describe("a halt cleared by a restart", () => {
  const cases: readonly (readonly [ErrorCode, boolean])[] = [
    ["AdoptionRefused", true],
    ["CrossDevice", true],
    ["DatabaseExcluded", true],
    ["ExtraFilesTooMany", true],
    ["FileSystemUnsupported", true],
    ["FormatTooNew", true],
    ["MasterWillNotDie", true],
    ["ForeignFiles", true],
    ["PathBlocked", true],
    ["AdoptionDamaged", false],
    ["ClusterMissing", false],
    ["DuplicateIdentity", false],
    ["EntryCorrupt", false],
    ["ForeignCluster", false],
    ["ForeignDatabase", false],
    ["HistoryMismatch", false],
    ["LogGap", false],
  ];

  test.each(cases)("%s: %s", (code, isOver) => {
    const error = new MetaMasterError(code, "what was found");
    const reason = haltReasonFor(error);
    if (reason === undefined) throw new Error(`${code} halts nothing`);
    expect(isClearedByRestart(haltFor(error, reason, 0))).toBe(isOver);
  });

  test("not one that is unreadable or has no code", () => {
    expect(isClearedByRestart(haltFor(new Error("a defect"), "MasterWillNotDie", 0))).toBe(false);
  });
});
