import { expect, test } from "@jest/globals";
import { clusterName } from "./cluster-name.ts";

test.each([
  ["/usr/bin/kvrocks -c kvrocks.conf", "/data", "kvrocks"],
  ["./My_Master.sh", "/data", "my-master"],
  ["node dist/examples/kv-master/src/main.js --db x.js", "/data", "kv-master"],
  ["java -Dx=a.jar -jar lib/catalog-1.2.3-all.jar", "/data", "catalog"],
  ["env TOKEN=secret python3.12 inodes.py", "/data", "inodes"],
  ["/opt/ledger/bin/server", "/data", "ledger"],
  ["./server", "/var/lib/orders/data1", "orders"],
  ["sh -c true", "/srv/orders", "orders"],
  ["./run.sh", "/var/lib/data", "meta"],
  [`./9${"a".repeat(31)}-b`, "/data", "a".repeat(31)],
])("the cluster of `%s` in %s is named %s", (command, directory, name) => {
  const [program = "", ...args] = command.split(" ");
  expect(clusterName([program, ...args], directory)).toBe(name);
});
