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
    ["*.{pid,sock}", "a.pid", true],
    ["*.{pid,sock}", "a.sock", true],
    ["*.{pid,sock}", "a.sst", false],
    ["*.{pid,sock}", "a/b.pid", false],
    ["{logs,tmp/{a,b}}", "tmp/b/c", true],
    ["{logs,tmp/{a,b}}", "tmp", false],
    ["a.log{,.1}", "a.log", true],
    ["{[a,b]}", "a", false],
    ["{[a,b]}", "b]", true],
    ["a\\{b,c}", "a\\c", true],
    ["a,b", "a", false],
    ["?a,b?", "{a,b}", true],
    ["logs/", "logs", true],
    ["logs/**", "logs", true],
    ["logs/**/*", "logs", false],
    ["*/tmp", "a", false],
    ["*.pid", ".pid", true],
    ["**/*.pid", ".a/.b.pid/.c", true],
    ["*.pid", "a.PID", false],
    ["!logs", "data", false],
    ["!logs", "!logs", true],
    ["!(logs)", "data", false],
    ["+(a|b)", "a", false],
    ["*(a)", "b(a)", true],
    ["(a|b)", "a", false],
    ["[!a]", "b", false],
    ["[[:alpha:]]", "a", false],
    ["a\\b", "ab", false],
    ["a\\*", "a\\b", true],
    ["a\\*", "a*", false],
    ["*\\b", "a\\b", true],
    ["**/a*b", "\n/a\nb/\n", true],
    ["a", "a\n", false],
    ["a?", "a😀", true],
    ["a??", "a😀", false],
  ])("%j on %j: %s", (pattern, path, expected) => {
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

  test.each([
    ["*.{pid,sock", "braces must enclose a list"],
    ["*.pid}", "braces must enclose a list"],
    ["*.{pid}", "braces must enclose a list"],
    ["db{1..3}", "braces must enclose a list"],
    ["{a,*}", "it matches everything"],
    ["{a,}", "no segment may be empty"],
    ["logs/{a,}", "no segment may be empty"],
    ["{a,..}/b", "no segment may be empty"],
    ["a{b,**}", "must be a whole segment"],
    ["{a,b}".repeat(30), "more than 100 alternatives"],
    ["a\0", "a zero byte"],
  ])("refuses %j and says: %s", (pattern, reason) => {
    expect(() => excludedBy([pattern])).toThrow(reason);
  });

  test("is not longer than a path", () => {
    expect(() => excludedBy(["a".repeat(70_000)])).toThrow("more than 4096 characters");
  });

  test("is not needed for the names of MetaMaster and of file systems", () => {
    const paths = [".metamaster/links", "lost+found", "a/lost+found", ""];
    expect(paths.map(excludedBy([]))).toEqual([true, true, false, false]);
  });
});
