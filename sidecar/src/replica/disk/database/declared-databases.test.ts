import { expect, test } from "@jest/globals";
import { globFault } from "../../../base/glob.ts";
import { databaseIgnored, declaredIn, suggestPattern } from "./declared-databases.ts";

const layout = { dataDirectory: "/data", exclude: [], databases: ["journal"] };

test.each([
  ["shards/a", "shards/*"],
  ["shards/17/db", "shards/*"],
  ["data/shard-7", "data/shard-*"],
  ["v2/tenants/3", "v2/tenants/*"],
  ["tenants/4f9a0c1e7", "tenants/*"],
  ["tenants/alice/db", "tenants/*"],
  ["data/tenants/alice/db", "data/tenants/*"],
  ["[a]/db", "[a]/*"],
  ["a{b/db", "a*"],
  ["new", "*"],
  ["", "*"],
])("the pattern for %j is %j, which is valid and declares it", (path, pattern) => {
  expect(suggestPattern(path)).toBe(pattern);
  expect(globFault(pattern)).toBeUndefined();
  expect(declaredIn({ ...layout, databasePatterns: [pattern] })(path)).toBe(true);
});

test.each([
  ["journal", true],
  ["journal/inner", false],
  ["shards/a", true],
  ["shards/a/db", true],
  ["shards", false],
  ["shards2/a", false],
  ["", false],
])("`journal` and `shards/*` declare %j: %s", (path, isDeclared) => {
  expect(declaredIn({ ...layout, databasePatterns: ["shards/*"] })(path)).toBe(isDeclared);
});

test("the error prints a line that keeps the earlier entries, and covers both databases", () => {
  const error = databaseIgnored(
    { ...layout, databasePatterns: ["tmp/*"] },
    { unopened: "a/db", isRemoved: true, created: "b/db" },
  );
  expect(error.hint).toContain('`databases: ["journal", "tmp/*", "b/*", "a/*"]`');
});

test("the line for a deleted database covers little else", () => {
  const error = databaseIgnored(layout, {
    unopened: "db.bak",
    isRemoved: true,
    created: undefined,
  });
  expect(error.hint).toContain('`databases: ["journal", "db.bak*"]`');
});
