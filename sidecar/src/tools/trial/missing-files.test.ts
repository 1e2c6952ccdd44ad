import { expect, test } from "@jest/globals";
import { missingFiles } from "./missing-files.ts";
import type { EntryKind, Survey } from "./survey.ts";

const KINDS: Record<string, EntryKind> = { "/": "directory", "@": "link", "=": "socket" };

/** Names as `ls -F` prints them. */
function surveyOf(names: string): Survey {
  return new Map(
    names.split(" ").map((name) => {
      const kind = KINDS[name.at(-1) ?? ""];
      const entry = { kind: kind ?? "file", allocatedBytes: 1, version: "" };
      return [kind === undefined ? name : name.slice(0, -1), entry];
    }),
  );
}

test("the list has what the copy lacks, without temporary files and those of RocksDB", () => {
  const database = "db/ db/CURRENT db/MANIFEST-1";
  const primary = `${database} db/LOG db/9.sst db/marker logs/ logs/a run/ run/s= wal@`;
  const missing = missingFiles({
    before: surveyOf(`${primary} old`),
    after: surveyOf(`${primary} new`),
    copy: surveyOf(database),
    exclude: ["logs"],
  });
  expect(missing).toEqual([
    { path: "db/marker", reason: "not in the bucket" },
    { path: "logs", reason: "excluded" },
    { path: "run/s", reason: expect.stringContaining("socket") },
    { path: "wal", reason: expect.stringContaining("link") },
  ]);
});
