import { describe, expect, test } from "@jest/globals";
import { excludedBy } from "./glob.ts";

describe("a glob in `exclude`", () => {
  test.each([
    ["kv_backend", "kv_backend", true],
    ["kv_backend", "kv_backend2", false],
    ["kv_backend", "sub/kv_backend", false],
    ["meta/checkpoint", "meta/checkpoint/ck-1/000004.sst", true],
    ["meta/checkpoint/*", "meta/checkpoint/ck-1/CURRENT", true],
    ["meta/checkpoint/*", "meta/checkpoint", false],
    ["*.txt", "a.txt", true],
    ["*.txt", "a/b.txt", false],
    ["**/*.txt", "b.txt", true],
    ["**/*.txt", "a/c/b.txt", true],
    ["a/**/b", "a/b", true],
    ["a/**/b", "a/x/y/b", true],
    ["a/**/b", "a/x/y/c", false],
    ["a?c", "abc", true],
    ["a?c", "ac", false],
    ["a.c", "abc", false],
    ["a[b]c", "a[b]c", true],
    ["a[b]c", "abc", false],
    ["#rocksdb", "#rocksdb", true],
  ])("%s on %s: %s", (pattern, path, expected) => {
    expect(excludedBy([pattern])(path)).toBe(expected);
  });

  test.each(["", "/etc/passwd", "a//b", "../up", "a/../b", "./a", "a**", "**"])(
    "refuses %j",
    (pattern) => {
      expect(() => excludedBy([pattern])).toThrow(
        expect.objectContaining({ code: "ExcludeInvalid" }),
      );
    },
  );

  test("is not needed for the names of MetaMaster and of file systems", () => {
    const paths = [".metamaster/links", "lost+found", "a/lost+found", ""];
    expect(paths.map(excludedBy([]))).toEqual([true, true, false, false]);
  });
});
