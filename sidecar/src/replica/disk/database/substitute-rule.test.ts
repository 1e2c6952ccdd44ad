import { expect, test } from "@jest/globals";
import { findEarlierSubstitute, findSubstitute, type RunFacts } from "./substitute-rule.ts";

const ownNames = ["meta-1", "berlin.example.org", "berlin", "10.0.0.7", "b", "7"];

/**
 * `databases` are separated by spaces. The master has opened those with a "+", and removed those
 * with a "-".
 */
function runWith(databases: string, listed: readonly string[] = []): RunFacts {
  const all = databases.split(" ");
  const inherited = all.map((path) => path.replace(/^[+-]/, ""));
  const ignored = inherited.filter((path) => all.includes(path));
  const removed = inherited.filter((path) => all.includes(`-${path}`));
  return { inherited, ignored, removed, ownNames, listed };
}

test.each([
  // Older databases, the new one, and the evidence if it appears at the start or on demand.
  ["meta-0/db", "meta-1/db", "OwnName", "OwnName"],
  ["db_paris", "db_berlin", "OwnName", "OwnName"],
  ["paris.example.org/paris.db", "berlin.example.org/berlin.db", "OwnName", "OwnName"],
  ["10.0.0.6:80", "10.0.0.7:80", "OwnName", "OwnName"],
  ["ip-10-0-0-6", "ip-10-0-0-7", "OwnName", "OwnName"],
  ["+common meta-0", "meta-1", "OwnName", "OwnName"],
  ["meta-0/a meta-0/b", "meta-1/b", "OwnName", "OwnName"],
  ["meta-0", "meta-10", "FreshStart", "Unclear"],
  ["node0", "node1", "FreshStart", "Unclear"],
  ["meta", "mta", "FreshStart", "Unclear"],
  ["-meta", "mta", "FreshStart", "Unclear"],
  ["-scratch/db meta", "mta", "FreshStart", "Unclear"],
  ["meta", "", "FreshStart", "Unclear"],
  ["n0/s1 n0/s2", "n1/s1", "FreshStart", "Unclear"],
  ["index-0 journal-0", "index-1", "FreshStart", "Unclear"],
  ["shards/5 shards/6", "shards/7", "Unclear", "Unclear"],
  ["a c", "b", "Unclear", "Unclear"],
  ["journal index-1", "index-2", "Unclear", "Unclear"],
  ["+common node0", "node1", "Unclear", "Unclear"],
  ["+journal meta", "mta", "Unclear", undefined],
  ["+shards/5 shards/6", "shards/7", undefined, undefined],
  ["+shards/meta-0 shards/x", "shards/meta-1", "Unclear", "Unclear"],
  ["+meta-0", "meta-1", "Unclear", "Unclear"],
  ["+common -meta-0", "meta-1", "OwnName", "OwnName"],
  ["+common -scratch-5", "scratch-6", undefined, undefined],
  ["+store-9 store-0", "store-1", "Unclear", undefined],
  ["+common east/db", "west/db", "Unclear", "Unclear"],
  ["+tenants/a tenants/c", "tenants/d", "Unclear", undefined],
  ["index-east journal-east", "index-west", "FreshStart", "Unclear"],
  ["s0-node0 s1-node0", "s0-node1", "FreshStart", "Unclear"],
  ["2026-01 2026-02", "2027-01", "Unclear", "Unclear"],
  ["+meta-1/s1 meta-1/s2", "meta-1/s3", undefined, undefined],
])("beside %j, a new %j gives %s or %s", (databases, path, atStart, onDemand) => {
  const evidence = (isFromStart: boolean): string | undefined =>
    findSubstitute({ path, isFromStart }, runWith(databases))?.evidence;
  expect([evidence(true), evidence(false)]).toEqual([atStart, onDemand]);
});

test("the setting `databases` allows a new database only if it also lists the older one", () => {
  const created = { path: "v2", isFromStart: true };
  expect(findSubstitute(created, runWith("v1", ["v2"]))?.evidence).toBe("FreshStart");
  expect(findSubstitute(created, runWith("v1", ["v1", "v2"]))).toBeUndefined();
});

test.each([
  ["meta-0/db +meta-1/db", "meta-0/db"],
  ["+meta-0/db +meta-1/db", "meta-0/db"],
  ["+meta-1/s1 +meta-1/s2", undefined],
  ["n0/s5 n0/s6 +n1/s5 +n1/s6", "n0/s5"],
  ["archive +meta-1", undefined],
  ["node0 +node1", "node0"],
  ["shards/1 +shards/2", undefined],
  ["shards/0 +shards/1 +shards/2", undefined],
])("in a log with %j, the database that an earlier substitute hides is %s", (databases, hidden) => {
  expect(findEarlierSubstitute(runWith(databases))?.ignoredPath).toBe(hidden);
});
