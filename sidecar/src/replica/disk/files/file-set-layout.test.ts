import { describe, expect, test } from "@jest/globals";
import { hasCode } from "../../../base/errors.ts";
import { FileSetLayout } from "./file-set-layout.ts";

const layout = new FileSetLayout({
  dataDirectory: "/data",
  databases: [],
  exclude: ["logs", "**/*.log", "cache"],
});

describe("a replicated path", () => {
  test.each([
    ["db/000012.log", "/data/db/000012.log"],
    ["db/archive/000012.log", "/data/db/archive/000012.log"],
    ["db/MANIFEST-000004", "/data/db/MANIFEST-000004"],
    ["db/CURRENT", "/data/db/CURRENT"],
    ["db/OPTIONS-000007", "/data/db/OPTIONS-000007"],
    ["db/IDENTITY", "/data/db/IDENTITY"],
    ["db/000009.sst", "/data/db/000009.sst"],
    ["db/000009.ldb", "/data/db/000009.ldb"],
    ["db/000009.blob", "/data/db/000009.blob"],
    ["a:b%40c%3A%25/000009.sst", "/data/a/b@c:%/000009.sst"],
    ["%2E/CURRENT", "/data/CURRENT"],
    ["@extra/", "/data"],
    ["@extra/logs/a", "/data/.metamaster/excluded/logs/a"],
    ["cache:db/CURRENT", "/data/.metamaster/excluded/cache/db/CURRENT"],
    ["state@wal:wal/000012.log", "/data/wal/000012.log"],
    ["state@wal:wal/archive/000012.log", "/data/wal/archive/000012.log"],
    ["@extra/meta/VERSION", "/data/meta/VERSION"],
    ["@extra/meta/ck-1/CURRENT", "/data/meta/ck-1/CURRENT"],
    ["@extra/db/notes.txt", "/data/db/notes.txt"],
  ])("%s is %s on the disk", (path, local) => {
    expect(layout.toLocal(path)).toBe(local);
  });

  test.each([
    "db",
    "/db/CURRENT",
    "db//CURRENT",
    "db/./CURRENT",
    "db/../db/CURRENT",
    "../data/db/CURRENT",
    "state@wal:wal/CURRENT",
    "state@wal:wal/000009.sst",
    "db/LOCK",
    "db/LOG",
    "db/notes.txt",
    "db/sub/000012.log",
    "db/archive/CURRENT",
    "db/000012.dbtmp",
    "@extra/../etc/passwd",
    "@extra/meta/../../etc/passwd",
    "@extra/.metamaster/state.json",
    "@extra/meta/.metamaster/x",
    "..:etc/CURRENT",
    ":etc/CURRENT",
    "a::b/CURRENT",
    "%2E%2E/CURRENT",
    "a%2Fb/CURRENT",
    ".metamaster:x/CURRENT",
    "db@wal:../000012.log",
    "db@wal:db/000012.log",
    "db@wal/000012.log",
    "@other/CURRENT",
    "@extra/a\nb",
    "@extra/a\0b",
    `@extra/${"x".repeat(1100)}`,
    "",
  ])("%j is refused", (path) => {
    let error: unknown;
    try {
      layout.toLocal(path);
    } catch (thrown) {
      error = thrown;
    }
    expect(hasCode(error, "ImagePathInvalid")).toBe(true);
  });

  test.each([
    ["db/000012.log", "table"],
    ["db/000009.sst", "small"],
    ["db/000009.sst", "directory"],
    ["db/CURRENT", "append"],
    ["db/MANIFEST-000004", "small"],
    ["@extra/", "small"],
    ["db/", "small"],
  ] as const)("%s is refused as %s", (path, kind) => {
    expect(() => layout.check([[path, { kind }]])).toThrow(
      expect.objectContaining({ code: "ImagePathInvalid" }),
    );
  });

  test.each(["@extra/db", "db/", "state@wal:wal/"])("%s may be a directory", (path) => {
    expect(() => layout.check([[path, { kind: "directory" }]])).not.toThrow();
  });

  test.each([
    [["cache/CURRENT"], true],
    [["db/CURRENT", "db@wal:logs/"], true],
    [["db/CURRENT", "cache/CURRENT"], true],
    [["db/CURRENT", "@extra/logs/a"], false],
    [[], false],
  ])("%j may keep a master from starting because of `exclude`: %s", (paths, isRefused) => {
    const check = expect(() => layout.checkExclude(new Set(paths)));
    if (isRefused) check.toThrow(expect.objectContaining({ code: "DatabaseExcluded" }));
    else check.not.toThrow();
  });
});
