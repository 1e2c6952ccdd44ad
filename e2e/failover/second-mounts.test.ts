import { execFileSync } from "node:child_process";
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { beforeAll, describe, expect } from "@jest/globals";
import { listKeys, put, tryPut } from "../cli/key-value.ts";
import { MasterContainer } from "../cli/master-container.ts";
import { KV_MASTER, type MemberProcess } from "../cli/member-process.ts";
import { TestCluster } from "../cli/test-cluster.ts";
import { WatchdogContainer } from "../cli/watchdog-container.ts";
import { buildTestMaster } from "../rocksdb/build-program.ts";
import { requireRocksdbTools } from "../rocksdb/rocksdb-tools.ts";
import { variants } from "../tools/all-tests.ts";
import { freePort } from "../tools/free-port.ts";
import { podTest as test } from "../tools/pod-test.ts";
import { untilPaused } from "../tools/processes.ts";
import { until } from "../tools/wait.ts";
import { progressOf } from "./test-master.ts";

// An adopted master had two volumes, at /opt/meta and /journal. Now both are folders of the member's
// volume, and the master's container mounts them at the old paths, as `subPath` does. The sidecar
// doesn't have these mounts. Here the old paths are below the test's folder.

const cluster = new TestCluster();
let testMaster = "";

beforeAll(async () => {
  testMaster = await buildTestMaster(requireRocksdbTools());
}, 900_000);

const oldMeta = (): string => join(cluster.root, "opt/meta");
const oldJournal = (): string => join(cluster.root, "journal");

/** How the folders in the data directory are named. Undefined: the master lacks that mount. */
const LAYOUTS = {
  "the whole old paths": () => ({ meta: oldMeta(), journal: oldJournal() }),
  "the last names of the old paths": () => ({ meta: "meta", journal: "journal" }),
  "other names": () => ({ meta: "first", journal: "second" }),
  "no folder for the journal": () => ({ meta: "meta", journal: undefined }),
};
type Layout = keyof typeof LAYOUTS;

/** Wraps a command, so that it runs with the member's folders mounted at the old paths. */
function withMounts(member: MemberProcess, layout: Layout, command: readonly string[]): string[] {
  const { meta, journal } = LAYOUTS[layout]();
  const lines = [`mkdir -p ${oldMeta()} ${oldJournal()}`];
  for (const [folder, path] of [
    [meta, oldMeta()],
    [journal, oldJournal()],
  ]) {
    if (folder === undefined) continue;
    const source = join(member.data, folder);
    lines.push(`mkdir -p ${source}`, `mount --bind ${source} ${path}`);
  }
  return ["unshare", "--mount", "sh", "-ec", `${lines.join("; ")}; exec "$@"`, "sh", ...command];
}

/** Creates a member that uploads nothing by itself, so that only a barrier protects a write. */
function newMember(name: string, settings: string): MemberProcess {
  const more = `bootstrap: { type: Adopt }\ngate: HoldStart\nwal: { maxDelay: 1m }\n${settings}`;
  const member = cluster.member(name, { more, lease: "4s" });
  mkdirSync(member.data);
  return member;
}

interface Pod {
  readonly member: MemberProcess;
  readonly master: MasterContainer;
  /** Kills all containers, as the loss of a node does. */
  readonly kill: () => Promise<unknown>;
}

function startPod(member: MemberProcess, command: readonly string[]): Pod {
  const watchdog = cluster.endsWithTest(new WatchdogContainer(member));
  member.startSidecar();
  const master = cluster.endsWithTest(new MasterContainer(member, "HoldStart", command));
  return { member, master, kill: () => Promise.all([member.end(), master.end(), watchdog.end()]) };
}

/** Waits until the status reports protected writes, and expects no caution and no problem. */
async function expectProtected(member: MemberProcess, reason: string): Promise<void> {
  let status: Record<string, unknown> | undefined;
  await until(
    `${member.name} protects the writes`,
    async () => {
      status = await member.status();
      return JSON.stringify(status?.["acknowledgedWrites"] ?? "").includes('"Protected"');
    },
    { details: () => `${JSON.stringify(status)}\n${member.output.slice(-3000)}` },
  );
  expect(status).toMatchObject({ acknowledgedWrites: { reason }, problems: [] });
  expect(status).not.toHaveProperty("acknowledgedWrites.cautions.0");
}

/** The test master's command. Its database is in the first old volume. */
function writer(wals: string, ...flags: string[]): string[] {
  const walDirectory = { beside: [], apart: [`--wal-dir=${oldJournal()}`] }[wals] ?? [];
  return [testMaster, "write", `${oldMeta()}/db`, ...walDirectory, ...flags];
}

/** Starts a member's pod with `OnSync`. For alpha, the old master first writes 50 rows. */
function startOnSync(
  name: string,
  layout: Layout,
  wals: string,
  prepare?: (member: MemberProcess) => void,
): Pod {
  const member = newMember(name, "durability: OnSync");
  if (name === "alpha") {
    const [program = "", ...args] = withMounts(member, layout, writer(wals, "--rows=50"));
    execFileSync(program, args);
    prepare?.(member);
  }
  const library = [
    "env",
    `LD_PRELOAD=${member.syncDirectory}/sync-barrier.so`,
    `METAMASTER_SYNC=${member.syncDirectory}/sync.sock`,
  ];
  const master = writer(wals, "--sync", "--rate=40", "--flush=70");
  return startPod(member, withMounts(member, layout, [...library, ...master]));
}

/** Starts a member's pod with `OnReply`. The example master has its database in the journal. */
async function startOnReply(name: string, layout: Layout): Promise<Pod & { url: string }> {
  const listen = await freePort();
  const port = await freePort();
  const proxy = `{ listen: "127.0.0.1:${listen}", master: "127.0.0.1:${port}" }`;
  const member = newMember(name, `durability: OnReply\nproxy: [${proxy}]`);
  if (name === "alpha") writeFileSync(join(member.data, "something to adopt"), "x");

  const master = [process.execPath, KV_MASTER, "--db", oldJournal(), "--port", `${port}`];
  // In a pod, unlike on a machine, the master may listen on all addresses.
  master.push("--host", "0.0.0.0");
  // Without the variable, the example master doesn't call the barrier itself.
  const command = withMounts(member, layout, ["env", "METAMASTER_URL=", ...master]);
  return { ...startPod(member, command), url: `http://127.0.0.1:${listen}` };
}

// Dimensions: the durability, the names of the folders, and the place of the WALs.
describe("writes through a second mount are protected, and the status says so", () => {
  const syncCases = variants<[Layout, string]>(
    [],
    [
      ["the whole old paths", "apart"],
      ["the last names of the old paths", "apart"],
      ["other names", "beside"],
    ],
  );
  for (const [layout, wals] of syncCases) {
    test(`with OnSync, folders with ${layout}, and the WALs ${wals}`, async () => {
      const alpha = startOnSync("alpha", layout, wals);
      await expectProtected(alpha.member, "OnSync");
      const beta = startOnSync("beta", layout, wals).member;
      await beta.untilRole("Standby");
      await until("the master has flushed", () => progressOf(alpha.member).acknowledged > 150);

      await alpha.kill();

      await expectProtected(beta, "OnSync");
      const { acknowledged } = progressOf(alpha.member);
      expect(progressOf(beta).opens.at(-1)).toBeGreaterThanOrEqual(acknowledged);
    });
  }

  const replyCases = variants<[Layout, string]>(
    [["other names", "its node is lost"]],
    [["the whole old paths", "its sidecar freezes"]],
  );
  for (const [layout, failure] of replyCases) {
    test(`with OnReply and folders with ${layout}, also when ${failure}`, async () => {
      const alpha = await startOnReply("alpha", layout);
      await alpha.member.masterUrl();
      const beta = await startOnReply("beta", layout);
      await beta.member.untilRole("Standby");
      await put(alpha.url, "first", "value");
      await put(alpha.url, "second", "value");
      await expectProtected(alpha.member, "OnReply");

      await put(alpha.url, "third", "value");
      if (failure === "its node is lost") {
        await alpha.kill();
      } else {
        const { pid = NaN } = alpha.master;
        alpha.member.signal("SIGSTOP");
        // The watchdog must recognize the master by its LOCK.
        await untilPaused(pid);
      }

      await beta.member.masterUrl();
      expect(await listKeys(beta.url)).toEqual(["first", "second", "third"]);
    });
  }
});

// Dimensions: why the sidecar can't find the WALs, and whether a stale WAL lies in the database.
describe("a member that can't find the WALs doesn't report protected writes", () => {
  const layouts = variants<Layout>([], ["other names", "no folder for the journal"]);
  for (const layout of layouts) {
    for (const hasStaleWal of [false, true]) {
      test(`with OnSync and ${layout}, with a stale WAL: ${hasStaleWal}`, async () => {
        const { member } = startOnSync("alpha", layout, "apart", ({ data }) => {
          if (hasStaleWal) writeFileSync(join(data, LAYOUTS[layout]().meta, "db/000002.log"), "");
        });
        await member.untilProblem("Shipping", "WalElsewhere", /wal_dir/);
        // The problem can appear while the master starts, but only a primary judges its writes.
        const status = await member.untilRole("Primary");
        expect(status).toMatchObject({ acknowledgedWrites: { durable: false } });
      });
    }
  }

  test("with OnReply, if the master lacks the mount for its database", async () => {
    const { member, url } = await startOnReply("alpha", "no folder for the journal");
    await member.untilLogs("kv-master listens");
    expect(await tryPut(url, "key", "value", 3000)).not.toBe(200);
    expect(await member.status()).toMatchObject({ role: "Promoting" });
  });
});
