/** Handovers that go wrong: who gets the clients that wait, and which outage the status reports. */
import { setTimeout as sleep } from "node:timers/promises";
import { expect, jest, test } from "@jest/globals";
import { downtimeMs, phasesOf } from "../../../api/src/takeover.ts";
import { listKeys, put, tryPut } from "../../cli/key-value.ts";
import type { MemberProcess } from "../../cli/member-process.ts";
import { TestCluster } from "../../cli/test-cluster.ts";
import { variants } from "../../tools/all-tests.ts";
import { until } from "../../tools/wait.ts";

jest.setTimeout(120_000);

const cluster = new TestCluster();
const OPTIONS = { lease: "6s" };

/** Starts a standby whose master runs this script first. */
async function standbyWith(name: string, script: string): Promise<MemberProcess> {
  const member = cluster.member(name, OPTIONS);
  member.start("sh", "-c", `${script}; exec "$@"`, "sh", ...member.keyValueCommand);
  await member.untilRole("Standby");
  return member;
}

async function untilSuccessor(primary: MemberProcess): Promise<void> {
  await primary.untilStatusShows(/^successor +(?!none)\S/m);
}

/** Checks that the member reports about the outage that a client has seen. */
async function expectOutage(member: MemberProcess, clientMs: number): Promise<void> {
  const reportedMs = downtimeMs(phasesOf((await member.status())?.["lastFailover"] as object));
  expect(Math.abs(reportedMs - clientMs)).toBeLessThan(2000);
}

interface Case {
  readonly name: string;
  /** What the target's master does before its start. */
  readonly script: string;
  /** Runs once the target has claimed. */
  readonly strike?: (target: MemberProcess) => Promise<void>;
  readonly serves: "alpha" | "beta";
}

const cases = variants<Case>(
  [{ name: "the new master fails after 3 s", script: "sleep 3; exit 3", serves: "alpha" }],
  [
    { name: "the new master takes 20 s to start", script: "sleep 20", serves: "beta" },
    {
      name: "the target's machine is lost during the start",
      script: "sleep 20",
      strike: async (target) => {
        await sleep(3000);
        await target.end();
      },
      serves: "alpha",
    },
  ],
);

test.each(cases)("if $name, $serves gets a waiting client, and reports its wait", async (each) => {
  const alpha = await cluster.start("alpha", "Primary", OPTIONS);
  const beta = await standbyWith("beta", each.script);
  await untilSuccessor(alpha);
  await put(alpha.proxyUrl, "before", "1");

  const switchover = alpha.cli("switchover");
  await beta.untilLogs("Claimed epoch 2", { intervalMs: 10 });
  const startMs = performance.now();
  const [status] = await Promise.all([
    tryPut(alpha.proxyUrl, "during", "1", 60_000),
    each.strike?.(beta),
  ]);
  const waitedMs = performance.now() - startMs;
  await switchover;

  const primary = each.serves === "alpha" ? alpha : beta;
  await primary.untilRole("Primary");
  expect([status, await listKeys(primary.proxyUrl)]).toEqual([200, ["before", "during"]]);
  await expectOutage(primary, waitedMs);
});

test("a primary that stops passes a waiting client on after another member has failed", async () => {
  const alpha = await cluster.start("alpha", "Primary", OPTIONS);
  // Whichever standby starts its master first fails.
  const script = `if mkdir ${cluster.root}/first; then sleep 3; kill $PPID; sleep 9; fi`;
  const standbys = [await standbyWith("beta", script), await standbyWith("gamma", script)];
  await untilSuccessor(alpha);
  await put(alpha.proxyUrl, "before", "1");

  const stopped = alpha.stop();
  await until("a standby has claimed", () => standbys.some(({ output }) => /Claimed/.test(output)));
  const startMs = performance.now();
  expect(await tryPut(alpha.proxyUrl, "during", "1")).toBe(200);
  const waitedMs = performance.now() - startMs;

  const primary = await cluster.laterPrimary();
  expect(await primary.status()).toMatchObject({ epoch: 3 });
  await expectOutage(primary, waitedMs);
  expect(await stopped).toMatchObject({ code: 0 });
});

test("a primary that stops lets clients wait for a standby that has left, and then gives up", async () => {
  const alpha = await cluster.start("alpha", "Primary", OPTIONS);
  const beta = await cluster.start("beta", "Standby", OPTIONS);
  await untilSuccessor(alpha);
  await beta.stop();
  await alpha.untilStatusShows(/^successor +none/m);

  expect(await alpha.stop()).toMatchObject({ code: 0 });
  expect(alpha.output).toContain("Waiting until clients");
  expect(await tryPut(alpha.proxyUrl, "after", "1")).toBe(0);
});

test("a primary without a standby refuses clients at once, and its next start reports the outage", async () => {
  const alpha = await cluster.start("alpha", "Primary", OPTIONS);
  await put(alpha.proxyUrl, "before", "1");
  const startMs = performance.now();
  await alpha.stop();
  expect(alpha.output).not.toContain("Waiting until clients");
  expect(await tryPut(alpha.proxyUrl, "during", "1")).toBe(0);

  await sleep(3000);
  alpha.startKeyValueMaster();
  await alpha.untilRole("Primary");
  await expectOutage(alpha, performance.now() - startMs);
});
