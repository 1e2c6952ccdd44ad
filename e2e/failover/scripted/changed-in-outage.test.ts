import { expect, jest, test } from "@jest/globals";
import { statusSchema } from "../../../api/src/status.ts";
import { listKeys, put, tryPut } from "../../cli/key-value.ts";
import { TestCluster } from "../../cli/test-cluster.ts";
import { describeStore } from "../../servers/describe-store.ts";
import { FaultProxy } from "../../servers/fault-proxy.ts";
import { StoreServer } from "../../servers/server.ts";
import { newBucket } from "../../servers/stores.ts";
import { variants } from "../../tools/all-tests.ts";
import { until } from "../../tools/wait.ts";
import { ScriptedMember } from "./scripted-member.ts";

// The rule: only a cut that the bucket has stored changes the set of databases. With the default
// settings, a change in an outage costs no acknowledged row, even if the term ends in that outage.

jest.setTimeout(180_000);

const cluster = new TestCluster();

/** Each of these writes waits for a second. Meanwhile a master without a successor is paused. */
const LATER_WRITES = 7;

/** The steps of the master. `../saved` is a copy of its database from before the first row. */
const changes = {
  renames: "close,move:db:renamed,open:renamed",
  "restores an older copy of": "close,remove:db,duplicate:../saved:db,open:db",
  replaces: "close,remove:db,open:db",
  deletes: "close,remove:db,open:other",
};
const cells = [2, 1].flatMap((members) =>
  Object.entries(changes).map(([what, steps]) => ({ members, what, steps })),
);

/** Starts a primary, and a successor if there are two members. One proxy leads to their bucket. */
async function start(count: number) {
  const server = await StoreServer.start("versitygw");
  cluster.endsWithTest({ end: () => server.stop() });
  const proxy = await FaultProxy.start(server.port);
  cluster.endsWithTest({ end: () => proxy.stop() });
  const store = { url: (await newBucket(server)).url, endpoint: proxy.endpoint };

  const members: ScriptedMember[] = [];
  for (const name of ["alpha", "beta"].slice(0, count)) {
    const more = `peer: { address: "127.0.0.1:0", node: ${name} }`;
    const options = { durability: "OnReply", store, more, lease: "9s" } as const;
    const member = await ScriptedMember.create(cluster, name, options);
    member.start(...member.command("open:db"));
    await (members.length === 0 ? member.untilServing() : member.untilCandidate());
    members.push(member);
  }
  return { members, proxy };
}

describeStore("versitygw", "in a bucket outage in which the primary's sidecar is killed", () => {
  test.each(variants(cells.slice(0, 1), cells.slice(1)))(
    "no acknowledged row is lost if the master $what its database ($members members)",
    async ({ members: count, steps }) => {
      const { members, proxy } = await start(count);
      const primary = members[0]!;
      const url = primary.clientUrl;
      await fetch(`${url}/run/close,duplicate:db:../saved,open:db`);
      await until("the primary has its successor", async () => {
        const { ship } = statusSchema.parse(await primary.status());
        return count === 1 || ship?.successorLagSeconds !== undefined;
      });
      expect(await primary.cli("checkpoint")).toMatchObject({ code: 0 });
      await put(url, "before", "1");

      await proxy.set({ kind: "reset" });
      const acknowledged = ["before"];
      const write = async (key: string): Promise<void> => {
        if ((await tryPut(url, key, "1", 1000)) === 200) acknowledged.push(key);
      };
      // The tails take this row, unless an entry that they can't pass is already on its way.
      await write("in-tails");
      const change = fetch(`${url}/run/${steps}`).catch(() => undefined);
      for (let row = 0; row < LATER_WRITES; row++) await write(`after-${row}`);
      // The outage alone doesn't end the term.
      expect(await primary.status()).toMatchObject({ role: "Primary", epoch: 1 });
      await primary.end();
      expect((await change)?.ok).not.toBe(true);

      primary.start(...primary.command("open:db"));
      await proxy.set({ kind: "none" });
      const rows = await until(
        "a master serves again",
        async () => {
          const lists = members.map(({ clientUrl }) => listKeys(clientUrl).catch(() => undefined));
          return (await Promise.all(lists)).find(Boolean);
        },
        { timeoutMs: 90_000, details: () => members.map(({ output }) => output).join("\n\n") },
      );
      expect(rows).toEqual(expect.arrayContaining(acknowledged));
    },
  );
});
