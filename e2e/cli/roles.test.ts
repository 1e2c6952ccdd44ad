import { cpSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { afterAll, afterEach, beforeAll, beforeEach, expect, jest, test } from "@jest/globals";
import { describeStore } from "../servers/describe-store.ts";
import { FaultProxy, type Fault } from "../servers/fault-proxy.ts";
import { StoreServer } from "../servers/server.ts";
import { newBucket } from "../servers/stores.ts";
import { slowTest } from "../tools/slow-test.ts";
import { listKeys, put } from "./key-value.ts";
import { WITHOUT_PORT, MemberProcess, type MemberOptions } from "./member-process.ts";
import { TestCluster } from "./test-cluster.ts";
import { variants } from "../tools/all-tests.ts";
import { untilExited } from "../tools/processes.ts";
import { until } from "../tools/wait.ts";

jest.setTimeout(180_000);

const cluster = new TestCluster();

const BIG = "0123456789".repeat(50_000);
/** A master that ignores SIGTERM. */
const STUBBORN = ["/bin/sh", "-c", "trap '' TERM; echo stubborn $$; while :; do sleep 0.05; done"];

describeStore("versitygw", "signals in a cluster with rows", () => {
  let server: StoreServer;
  let proxy: FaultProxy;
  let url: string;

  beforeAll(async () => {
    server = await StoreServer.start("versitygw");
  }, 60_000);
  afterAll(() => server?.stop(), 60_000);

  beforeEach(async () => {
    proxy = await FaultProxy.start(server.port);
    ({ url } = await newBucket(server));
  });

  afterEach(async () => {
    await proxy.stop();
  });

  /** `proxied` members reach the bucket through the fault proxy. */
  function make(
    name: string,
    path: "direct" | "proxied",
    more: Partial<MemberOptions> = {},
  ): MemberProcess {
    const endpoint = path === "proxied" ? proxy.endpoint : server.endpoint;
    return cluster.member(name, { store: { url, endpoint }, ...more });
  }

  async function startPrimary(name = "alpha", rows = 3, value = "v"): Promise<MemberProcess> {
    const member = make(name, "direct");
    member.startKeyValueMaster();
    const master = await member.masterUrl();
    for (let row = 0; row < rows; row++) await put(master, `row${row}`, value);
    return member;
  }

  /** Brings a member into a role and keeps it there by a fault of the bucket. */
  type HoldInRole = () => Promise<{
    readonly member: MemberProcess;
    readonly rows: number;
    /** Exit codes that are correct after SIGTERM. */
    readonly codes: readonly number[];
  }>;

  async function starting(): ReturnType<HoldInRole> {
    await (await startPrimary()).stop();
    await proxy.set({ kind: "stall" });
    const member = make("beta", "proxied");
    member.startKeyValueMaster();
    await member.untilLogs(/listens on http/);
    return { member, rows: 3, codes: [0] };
  }

  async function syncing(): ReturnType<HoldInRole> {
    const alpha = await startPrimary("alpha", 20, BIG);
    expect(await alpha.cli("checkpoint")).toMatchObject({ code: 0 });
    const fault: Fault = { kind: "slow", bytesPerSecond: 20_000 };
    const member = make("beta", "proxied");
    member.startKeyValueMaster();
    await proxy.set(fault);
    await member.untilRole("Syncing");
    return { member, rows: 20, codes: [0] };
  }

  async function standby(): ReturnType<HoldInRole> {
    await startPrimary();
    const member = make("beta", "proxied");
    member.startKeyValueMaster();
    await member.untilRole("Standby");
    return { member, rows: 3, codes: [0] };
  }

  async function promoting(): ReturnType<HoldInRole> {
    const alpha = await startPrimary();
    const member = make("beta", "proxied");
    member.startKeyValueMaster();
    await member.untilRole("Standby");
    // Before this check has passed, the member is ineligible.
    await member.untilLogs(/passed its conformance check/);
    // Only the claim: a standby that can put nothing doesn't try to take over.
    await proxy.set({ kind: "stallPuts", path: "/log/" });
    await alpha.end();
    await member.untilLogs(/Standby -> Promoting/);
    return { member, rows: 3, codes: [0] };
  }

  async function primary(): ReturnType<HoldInRole> {
    return { member: await startPrimary("beta"), rows: 3, codes: [0] };
  }

  /** The bucket is unreachable for longer than the lease, so the master is paused. */
  async function paused(): ReturnType<HoldInRole> {
    const member = make("beta", "proxied");
    member.startKeyValueMaster();
    await member.untilRole("Primary");
    const master = await member.masterUrl();
    for (let row = 0; row < 3; row++) await put(master, `row${row}`, "v");
    await proxy.set({ kind: "reset" });
    await member.untilLogs(/The master has been paused/);
    // 8: the bucket lacks the last writes. The next start ships them.
    return { member, rows: 3, codes: [0, 8] };
  }

  const roles: readonly (readonly [string, HoldInRole])[] = [
    ["has paused its master", paused],
    ["waits for its bucket", starting],
    ["is syncing", syncing],
    ["is a standby", standby],
    ["is promoting", promoting],
    ["is primary", primary],
  ];

  /** Restarts the member alone and checks that it becomes primary with all rows. */
  async function expectPrimaryWith(member: MemberProcess, rows: number): Promise<void> {
    await proxy.set({ kind: "none" });
    for (const other of cluster.members) if (other !== member) await other.end();
    member.startKeyValueMaster();
    expect(await listKeys(await member.masterUrl())).toHaveLength(rows);
    await put(await member.masterUrl(), "later", "on");
  }

  test.each(variants(roles.slice(0, 1), roles.slice(1)))(
    "SIGTERM stops a member that %s, and no row is lost",
    async (_, hold) => {
      const { member, rows, codes } = await hold();
      const ended = await member.stop();
      expect(ended?.signal).toBeNull();
      expect(codes).toContain(ended?.code);
      expect(member.output).not.toMatch(/\n {4}at |unhandled|Unexpected/i);
      await expectPrimaryWith(member, rows);
    },
  );

  test.each(variants(roles.slice(-2), roles.slice(0, -2)))(
    "SIGKILL of a member that %s loses no row",
    async (_, hold) => {
      const { member, rows } = await hold();
      await member.end();
      await expectPrimaryWith(member, rows);
    },
  );

  test("SIGKILL of a member that waits for its master to stop leaves no master behind", async () => {
    const member = make("beta", "direct", { ...WITHOUT_PORT, more: "stop:\n  grace: 10m\n" });
    member.start(...STUBBORN);
    await member.untilLogs(/^stubborn \d+$/m);
    const pid = Number(/^stubborn (\d+)$/m.exec(member.output)?.[1]);
    member.signal("SIGTERM");
    await member.untilLogs(/Stopping: the master ends/);
    await member.end();
    await untilExited(pid);
    await expectPrimaryWith(member, 0);
  });

  test("a second member with the same name halts until it gets a name of its own", async () => {
    const alpha = await startPrimary();
    const twin = make("alpha2", "direct");
    const config = readFileSync(twin.config, "utf8");
    writeFileSync(twin.config, config.replace("member: alpha2", "member: alpha"));
    twin.startKeyValueMaster();
    await twin.untilRole("Halted");
    expect(await twin.cli("status")).toMatchObject({
      code: 3,
      out: expect.stringMatching(/DuplicateIdentity[^]*Give each member its own name/),
    });
    await put(await alpha.masterUrl(), "later", "1");
    await twin.end();
    writeFileSync(twin.config, config);
    twin.startKeyValueMaster();
    await twin.untilRole("Halted");
    expect(await twin.cli("resume", "--reason", "DuplicateIdentity")).toMatchObject({ code: 0 });
    await twin.untilRole("Standby");
    expect(await listKeys(await alpha.masterUrl())).toHaveLength(4);
  });

  slowTest("a copy of the running primary's directory halts, and says that it is one", async () => {
    const alpha = await startPrimary();
    const copy = make("copy", "direct");
    copy.copyDataOf(alpha);
    const config = readFileSync(copy.config, "utf8");
    writeFileSync(copy.config, config.replace("member: copy", "member: alpha"));
    const { epoch } = (await alpha.status()) ?? {};
    copy.startKeyValueMaster();
    await copy.untilRole("Halted");
    expect((await copy.cli("status")).out).toMatch(
      /DuplicateIdentity[^]*is a clone[^]*leave it running/,
    );
    expect(await alpha.status()).toMatchObject({ role: "Primary", epoch });
  });

  slowTest(
    "a member and a copy of its data directory don't both run, and no acknowledged row is lost",
    async () => {
      const alpha = await startPrimary();
      await alpha.stop();
      const copy = make("copy", "direct");
      rmSync(copy.data, { recursive: true, force: true });
      cpSync(alpha.data, copy.data, { recursive: true });
      writeFileSync(
        copy.config,
        readFileSync(copy.config, "utf8").replace("member: copy", "member: alpha"),
      );
      alpha.startKeyValueMaster();
      await alpha.untilRole("Primary");
      await put(await alpha.masterUrl(), "after", "1");
      copy.startKeyValueMaster();
      await until(
        "one of the two has halted",
        async () =>
          (await copy.status())?.["role"] === "Halted" ||
          (await alpha.status())?.["role"] === "Halted",
        { details: () => `${alpha.output}\n${copy.output}` },
      );
      for (const member of [alpha, copy]) await member.end();
      const fresh = make("fresh", "direct");
      fresh.startKeyValueMaster();
      await fresh.untilRole("Primary");
      expect(await listKeys(await fresh.masterUrl())).toEqual(
        expect.arrayContaining(["row0", "row1", "row2", "after"]),
      );
    },
  );
});
