import { randomBytes } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, jest, test } from "@jest/globals";
import { listKeys, put, tryPut } from "../../cli/key-value.ts";
import { TestCluster } from "../../cli/test-cluster.ts";
import { describeStore } from "../../servers/describe-store.ts";
import { FaultProxy } from "../../servers/fault-proxy.ts";
import { StoreServer } from "../../servers/server.ts";
import { newBucket } from "../../servers/stores.ts";
import { variants } from "../../tools/all-tests.ts";
import { until } from "../../tools/wait.ts";
import { ScriptedMember, type Durability } from "./scripted-member.ts";

// The rule: no write is acknowledged before the files that came first are in the bucket. The status
// reports a long wait, and the master keeps running.

jest.setTimeout(120_000);

const cluster = new TestCluster();
const durabilities = variants<Durability>(["OnReply"], ["OnSync", "Async"]);

/** Creates a member whose requests to the bucket pass through a proxy for faults. */
async function createMember(durability: Durability, more = "") {
  const server = await StoreServer.start("versitygw");
  cluster.endsWithTest({ end: () => server.stop() });
  const proxy = await FaultProxy.start(server.port);
  cluster.endsWithTest({ end: () => proxy.stop() });
  const store = { url: (await newBucket(server)).url, endpoint: proxy.endpoint };
  const member = await ScriptedMember.create(cluster, "alpha", { durability, store, more });
  const holdUploads = (): Promise<void> => proxy.set({ kind: "stallPuts", path: "/tables/" });
  return { member, holdUploads, resumeUploads: () => proxy.set({ kind: "none" }) };
}

/** Starts a write, which is repeated until the master accepts it. */
function startWrite(member: ScriptedMember) {
  const write = { isAcknowledged: false, done: Promise.resolve() };
  const run = async (): Promise<void> => {
    write.isAcknowledged = await until(
      "the write is acknowledged",
      async () => (await tryPut(member.clientUrl, "held", "1")) === 200,
    );
  };
  write.done = run();
  return write;
}

const UNDISTURBED = { role: "Primary", epoch: 1, masterRestarts: 0 };

describeStore("versitygw", "while the bucket takes no files", () => {
  test.each(durabilities)(
    "with %s, a write waits for an adoption's first upload",
    async (durability) => {
      const { member, holdUploads, resumeUploads } = await createMember(
        durability,
        "bootstrap: { type: Adopt }",
      );
      member.runAlone("open:meta write flush exit");
      await holdUploads();
      member.start(...member.command("open:meta"));

      const write = startWrite(member);
      await member.untilStatusShows(/^UPLOADING/m);
      expect((await member.cli("status")).code).not.toBe(0);
      expect(write.isAcknowledged).toBe(false);

      await resumeUploads();
      await write.done;
      await member.untilRole("Primary");
      expect(await listKeys(member.clientUrl)).toEqual(["held"]);
      expect(await member.status()).toMatchObject(UNDISTURBED);
    },
  );

  test.each(durabilities)(
    "with %s, a long wait for a large file is a problem",
    async (durability) => {
      const { member, holdUploads, resumeUploads } = await createMember(durability);
      member.start(...member.command("open:meta"));
      await member.untilServing();
      await put(member.clientUrl, "a", "1");

      await holdUploads();
      writeFileSync(join(member.data, "export.tar"), randomBytes(3 << 20));
      const write = startWrite(member);
      await member.untilProblem(
        "Upload",
        "WritesDelayed",
        /more than 2 s.* export\.tar.*`exclude`/,
      );
      expect((await member.cli("status")).code).not.toBe(0);
      expect(write.isAcknowledged).toBe(false);

      await resumeUploads();
      await write.done;
      await member.untilNoError();
      expect(await member.status()).toMatchObject(UNDISTURBED);
    },
  );
});
