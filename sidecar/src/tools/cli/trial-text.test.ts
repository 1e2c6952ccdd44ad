import { expect, test } from "@jest/globals";
import { ALL_WALS } from "../trial/file-activity.ts";
import type { Proposal } from "../trial/proposal.ts";
import { verdictOf } from "./trial-text.ts";

test.each([
  ["Writes will be protected", 0, [], ALL_WALS],
  ["NOT PROTECTED", 11, ["A risk."], ALL_WALS],
  ["UNPROVEN", 11, [], "journal"],
])('after "%s", init exits with %d in each mode', (text, code, risks, path) => {
  for (const durability of ["Async", "OnSync", "OnReply"]) {
    const observation = { files: [{ path, changes: 9 }], writtenOutside: [] };
    const proposal = { recommendation: { durability, risks }, observation } as unknown as Proposal;
    expect(verdictOf(proposal)).toEqual({ text: expect.stringContaining(text), code });
  }
});
