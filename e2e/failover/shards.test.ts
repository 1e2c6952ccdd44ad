import { join } from "node:path";
import { expect, test } from "@jest/globals";
import type { MemberProcess } from "../cli/member-process.ts";
import { TestCluster } from "../cli/test-cluster.ts";
import { installBinding, rocksdict } from "../rocksdb/other-languages.ts";
import { ALL_TESTS } from "../tools/all-tests.ts";
import { until } from "../tools/wait.ts";
import { progressOf } from "./test-master.ts";

const SHARDS = ALL_TESTS ? 200 : 10;
const cluster = new TestCluster();

/** Waits for the member that acknowledges this row, for as long as masters keep opening shards. */
async function untilRow(members: readonly MemberProcess[], row: number): Promise<MemberProcess> {
  const openings = (): number =>
    members.flatMap(({ output }) => output.match(/^shard \d+$/gm) ?? []).length;
  for (;;) {
    const before = openings();
    const primary = members.find((member) => progressOf(member).acknowledged >= row);
    if (primary !== undefined) return primary;
    await until("a master opens another shard", () => openings() > before, {
      timeoutMs: 90_000,
      intervalMs: 200,
      details: () => members.map(({ output }) => output.slice(-2000)).join("\n\n"),
    });
  }
}

test(`with ${SHARDS} databases that come and go, a lost machine loses no acknowledged row`, async () => {
  const pythonPath = await installBinding(rocksdict);
  const master = new URL("shards_master.py", import.meta.url).pathname;
  const more = 'durability: OnSync\ndatabases: ["shards/*"]';
  const members = ["alpha", "beta"].map((name) => cluster.member(name, { more, lease: "4s" }));
  for (const member of members) {
    const options = [join(member.data, "shards"), String(SHARDS)];
    member.start("env", `PYTHONPATH=${pythonPath}`, "python3", master, ...options);
  }

  let acknowledged = 0;
  for (const rows of [2 * SHARDS, SHARDS]) {
    const primary = await untilRow(members, acknowledged + rows + 1);
    primary.signal("SIGKILL");
    await primary.ended;
    expect(progressOf(primary).opens).toEqual([expect.any(Number)]);
    expect(progressOf(primary).opens[0]).toBeGreaterThanOrEqual(acknowledged);
    expect(primary.output).not.toMatch(/LocalDamaged/);
    ({ acknowledged } = progressOf(primary));
  }
}, 1_800_000);
