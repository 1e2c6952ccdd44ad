import { expect, test } from "@jest/globals";
import { LateDatabases, patternsFor } from "./late-databases.ts";

const list = (text: string): string[] => text.split(" ").filter(Boolean);

test.each([
  ["creates its databases at its start", "", "meta journal", "", ""],
  ["opens its existing database", "meta", "meta", "", ""],
  ["ignores an old copy", "meta meta.bak", "meta", "", ""],
  ["opens its only database for the first client", "", "", "db", ""],
  ["creates a shard for a client", "", "", "shards/a", "shards/a"],
  ["opens an existing shard for a client", "meta s1 s2", "meta", "s1", "s1"],
  ["adds a database for a client", "meta", "meta", "alice", "alice"],
  ["rebuilds its database", "v1", "v2", "", "v2 v1"],
])("a master that %s", (_, existing, atStart, later, wanted) => {
  const databases = new LateDatabases(list(existing));
  databases.sample(list(atStart), { isListening: true, hasClients: true });
  databases.sample(list(`${atStart} ${later}`), { isListening: true, hasClients: true });
  const found = [...new Set(list(`${existing} ${atStart} ${later}`))];
  expect(databases.paths(found)).toEqual(list(wanted));
});

test("many tenants with numbered shards get one pattern", () => {
  const paths = list("al am bo cy di").map((name) => `tenants/${name}/shard-1`);
  expect(patternsFor(paths)).toEqual(["tenants/*"]);
  expect(patternsFor(["logs/1", "logs/2", "shard-1"])).toEqual(["logs/*", "shard-*"]);
});
