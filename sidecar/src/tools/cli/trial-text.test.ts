import { expect, test } from "@jest/globals";
import { ALL_WALS } from "../trial/file-activity.ts";
import type { Proposal } from "../trial/proposal.ts";
import { verdictOf } from "./trial-text.ts";

test.each([
  ["Writes will be protected", 0, [], ALL_WALS, "db"],
  ["NOT PROTECTED", 11, ["A risk."], ALL_WALS, "db"],
  ["UNPROVEN", 11, [], "journal", "db"],
  ['berlin/db contains "berlin"', 11, [], ALL_WALS, "berlin/db"],
])('after "%s", init exits with %d in each mode', (text, code, risks, path, database) => {
  for (const durability of ["Async", "OnSync", "OnReply"]) {
    const observation = {
      files: [{ path, changes: 9 }],
      writtenOutside: [],
      databases: [database],
    };
    const proposal = { recommendation: { durability, risks }, observation } as unknown as Proposal;
    expect(verdictOf(proposal, ["berlin"])).toEqual({ text: expect.stringContaining(text), code });
  }
});
