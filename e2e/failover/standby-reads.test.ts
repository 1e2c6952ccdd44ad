/** Real RocksDB secondary instances on standbys, with the example of the guide. */
import { existsSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { beforeAll, describe, expect } from "@jest/globals";
import { podTest as test } from "../tools/pod-test.ts";
import { tryPut } from "../cli/key-value.ts";
import type { MemberOptions } from "../cli/member-process.ts";
import { TestCluster } from "../cli/test-cluster.ts";
import { buildStandbyReads } from "../rocksdb/build-program.ts";
import { requireRocksdbTools } from "../rocksdb/rocksdb-tools.ts";
import { describeStore } from "../servers/describe-store.ts";
import { FaultProxy } from "../servers/fault-proxy.ts";
import { StoreServer } from "../servers/server.ts";
import { newBucket } from "../servers/stores.ts";
import { slowTest } from "../tools/slow-test.ts";
import { until } from "../tools/wait.ts";
import { RoleAwareMember, standbyReads } from "./role-aware-member.ts";

const tools = requireRocksdbTools();

function walsOf({ member: { database } }: RoleAwareMember): string[] {
  const names = readdirSync(database).filter((name) => name.endsWith(".log"));
  return names.map((name) => join(database, name));
}

describe("a secondary instance on a standby", () => {
  const cluster = new TestCluster();
  let program: string;

  beforeAll(async () => {
    program = await buildStandbyReads(tools);
  }, 600_000);

  const create = (name: string, store?: MemberOptions["store"]): Promise<RoleAwareMember> =>
    RoleAwareMember.create(cluster, standbyReads(program), name, { store });

  async function primaryAndPod(): Promise<[RoleAwareMember, RoleAwareMember]> {
    const primary = await create("alpha");
    const pod = await create("beta");
    primary.run();
    await primary.untilPrimary();
    await primary.write("row", "first");
    pod.runAsPod();
    await pod.untilReads("row", "first");
    return [primary, pod];
  }

  /** Reads a row again and again. The result stops that, and returns all values that were read. */
  function watch(reader: RoleAwareMember, key: string): () => Promise<readonly string[]> {
    const values = new Set<string>();
    const over = new AbortController();
    const reading = (async () => {
      while (!over.signal.aborted) {
        const found = await reader.read(key);
        if (typeof found === "string") values.add(found);
        await sleep(20);
      }
    })();
    const end = async (): Promise<void> => {
      over.abort();
      await reading;
    };
    cluster.endsWithTest({ end });
    return () => end().then(() => [...values]);
  }

  test("follows writes, flushes, compactions and a failover", async () => {
    const [old, pod] = await primaryAndPod();
    const child = await create("gamma");
    child.run();
    for (const [round, step] of (["flush", "flush", "compact", "flush"] as const).entries()) {
      await old.write(`row${round}`, "kept");
      await old.write("row", `round ${round}`);
      for (const standby of [pod, child]) await standby.untilReads("row", `round ${round}`);
      expect(await old.post(step)).toBe(true);
    }
    await old.write("row", "last");
    expect(await tryPut(pod.url, "row", "on a standby")).not.toBe(200);

    await old.member.end();
    const [primary, other] = await until("a standby takes over", async () => {
      if (await pod.post("flush")) return [pod, child] as const;
      return (await child.post("flush")) && ([child, pod] as const);
    });
    await other.untilReads("row", "last");
    old.run();
    await primary.write("row", "after the failover");
    for (const standby of [other, old]) {
      await standby.untilReads("row", "after the failover");
      for (let round = 0; round < 4; round++) await standby.untilReads(`row${round}`, "kept");
    }
  });

  slowTest(
    "doesn't stay stale after it has missed a whole WAL, a repair or a restart",
    async () => {
      const [primary, pod] = await primaryAndPod();
      // RocksDB alone would keep "first" in its memtable, where it hides the table's newer value.
      pod.signalContainer("SIGSTOP");
      await primary.post("flush");
      await primary.write("row", "only in a table");
      await primary.post("compact");
      await primary.member.cli("checkpoint");
      await until("the standby has removed its WALs", () => walsOf(pod).length === 0);
      pod.signalContainer("SIGCONT");
      await pod.untilReads("row", "only in a table");

      // RocksDB alone would wait at the end of the removed file.
      await primary.write("row", "in a WAL");
      await pod.untilReads("row", "in a WAL");
      pod.signalContainer("SIGSTOP");
      await pod.member.stop();
      for (const wal of walsOf(pod)) rmSync(wal);
      pod.member.startSidecar();
      await primary.write("row", "in the repaired WAL");
      await pod.member.untilRole("Standby");
      await until("the standby may be read", async () => {
        const role = await (await fetch(`${pod.member.url}/v1/role`)).json();
        return Object.hasOwn(role as object, "generation");
      });
      pod.signalContainer("SIGCONT");
      await pod.untilReads("row", "in the repaired WAL");

      await pod.member.end();
      await pod.untilReads("row", 503);
    },
  );

  slowTest("is primary in a drill", async () => {
    const primary = await create("alpha");
    primary.run();
    await primary.untilPrimary();
    await primary.write("row", "from the copy");
    const drill = await primary.drill("row");
    expect(drill).toMatchObject({ code: 0, err: expect.stringContaining("from the copy") });
  });

  describeStore("versitygw", "of an old primary", () => {
    test("never shows a row that did not become durable, before or after the rewind", async () => {
      const server = await StoreServer.start("versitygw");
      const proxy = await FaultProxy.start(server.port);
      cluster.endsWithTest({ end: () => proxy.stop().then(() => server.stop()) });
      const { url } = await newBucket(server);
      const old = await create("alpha", { url, endpoint: proxy.endpoint });
      const next = await create("beta", { url, endpoint: server.endpoint });
      old.runAsPod();
      await old.untilPrimary();
      await old.write("row", "durable");
      next.run();
      await next.untilReads("row", "durable");

      // No member can claim, so the old primary is a standby before it is rewound.
      next.member.signal("SIGSTOP");
      await proxy.set({ kind: "stallPuts" });
      const writing = tryPut(old.url, "row", "never durable");
      const hasRow = (): boolean =>
        walsOf(old).some((wal) => readFileSync(wal).includes("never durable"));
      await until("the row is in the WAL", hasRow, { details: () => old.member.output });
      const watches = [watch(old, "row"), watch(next, "row")];
      await old.member.untilProblem("Master", "MasterPaused", /paused since/);
      // A pause doesn't end the term, but the end of the sidecar does.
      await old.member.end();
      expect(await writing).not.toBe(200);
      old.member.startSidecar();
      await old.member.untilLogs("the disk is ahead");
      await old.member.untilRole("Standby");
      // Several intervals in which the master asks for its role.
      await sleep(500);
      expect([hasRow(), await old.read("row")]).toEqual([true, 503]);

      next.member.signal("SIGCONT");
      await next.untilPrimary();
      await proxy.set({ kind: "none" });
      await old.untilReads("row", "durable");
      expect(existsSync(join(old.member.data, ".metamaster/quarantine"))).toBe(true);
      await next.write("row", "after the rewind");
      await old.untilReads("row", "after the rewind");
      for (const values of watches) expect(await values()).not.toContain("never durable");
    });
  });
});
