import { describe, expect, test } from "@jest/globals";
import { hasCode } from "../../../base/errors.ts";
import { ImageLayout } from "./image-layout.ts";

const layout = new ImageLayout({
  dataDirectory: "/data",
  databases: [
    { name: "db", path: "/data/db" },
    { name: "state", path: "/elsewhere/state", walPath: "/data/wal" },
  ],
  extraFiles: ["meta/**", "db/*.txt", "db", "state", "wal"],
});

describe("an image path", () => {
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
    ["state/000009.sst", "/elsewhere/state/000009.sst"],
    ["state@wal/000012.log", "/data/wal/000012.log"],
    ["state@wal/archive/000012.log", "/data/wal/archive/000012.log"],
    ["@extra/meta/VERSION", "/data/meta/VERSION"],
    ["@extra/meta/ck-1/CURRENT", "/data/meta/ck-1/CURRENT"],
    ["@extra/db/notes.txt", "/data/db/notes.txt"],
  ])("%s is %s on the disk, and back", (path, local) => {
    expect(layout.toLocal(path)).toBe(local);
    expect(layout.toImage(local)).toBe(path);
  });

  test.each(["other/CURRENT", "db@wal/000012.log"])(
    "%j is refused because its database is not configured",
    (path) => {
      expect(() => layout.toLocal(path)).toThrow(
        expect.objectContaining({ code: "DatabaseNotConfigured", kind: "invalid" }),
      );
    },
  );

  test.each([
    "db",
    "/db/CURRENT",
    "db//CURRENT",
    "db/./CURRENT",
    "db/../db/CURRENT",
    "../data/db/CURRENT",
    "state@wal/CURRENT",
    "state@wal/000009.sst",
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
    "@extra/db/CURRENT",
    "@extra/db/000012.log",
    "@extra/db/LOCK",
    "@extra/wal/archive/000012.log",
    "@extra/",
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

  test.each(["notes.txt", "metadata", "bin/sh", "state2/x"])(
    "@extra/%s is refused because no pattern matches it",
    (path) => {
      expect(() => layout.toLocal(`@extra/${path}`)).toThrow(
        expect.objectContaining({ code: "ExtraFileNotConfigured", details: { path } }),
      );
    },
  );

  test.each([
    ["db/000012.log", "table"],
    ["db/000009.sst", "small"],
    ["db/000009.sst", "directory"],
    ["db/CURRENT", "append"],
    ["db/MANIFEST-000004", "small"],
    ["@extra/db", "small"],
    ["@extra/wal", "table"],
    ["db/", "small"],
  ] as const)("%s is refused as %s", (path, kind) => {
    expect(() => layout.check([[path, { kind }]])).toThrow(
      expect.objectContaining({ code: "ImagePathInvalid" }),
    );
  });

  test.each(["@extra/db", "db/", "state@wal/"])("%s may be a directory", (path) => {
    expect(() => layout.check([[path, { kind: "directory" }]])).not.toThrow();
  });

  test.each([
    "/data/.metamaster/state.json",
    "/data/db/LOCK",
    "/data/db/LOG",
    "/etc/passwd",
    "/data",
    "/data/db/1.dbtmp",
  ])("%s is not part of an image", (local) => expect(layout.toImage(local)).toBeUndefined());
});
