import { appendFileSync, mkdirSync, mkdtempSync, rmSync, statSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import { FileChanges } from "../../runtime/durability/file-changes.ts";
import { protectionOf } from "../../runtime/durability/protection.ts";
import { SyncEvidence, TICK_MS } from "../../runtime/durability/sync-evidence.ts";
import type { Sync } from "../../runtime/durability/sync-listener.ts";
import { replicatedPaths } from "../../runtime/durability/synced-files.ts";
import { FileActivity, SAMPLE_MS } from "./file-activity.ts";
import { recommend } from "./recommendation.ts";
import { inspection } from "../../runtime/durability/testing/inspection.ts";

const WAL = "db/000012.log";
const SERVING = { isListening: true, hasClients: true };

let root: string;
let activity: FileActivity;
/** These two are a primary's. */
let evidence: SyncEvidence;
let changes: FileChanges;

beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), "mm-activity-"));
  const isReplicated = replicatedPaths(["**/*.log"]);
  const deps = { fs: new NodeFileSystem(), dataDirectory: root, isReplicated };
  activity = new FileActivity(deps);
  evidence = new SyncEvidence();
  changes = new FileChanges(deps);
});

afterEach(() => rmSync(root, { recursive: true }));

function write(path: string): void {
  mkdirSync(dirname(join(root, path)), { recursive: true });
  appendFileSync(join(root, path), "ok");
}

function report(sync: Sync | undefined): void {
  activity.recordSync(sync);
  evidence.recordSync(sync)();
}

function commit(path: string): void {
  write(path);
  const { ino: inode } = statSync(join(root, path), { bigint: true });
  report({ place: "Replicated", path, kind: "File", inode, pid: 1 });
}

function syncOutside(): void {
  report({ place: "Outside", path: "/journal", isCertain: true, kind: "File", inode: 1n, pid: 1 });
}

type Habit = (ms: number) => unknown;

const beside =
  (habit: Habit): Habit =>
  (ms) => [commit(WAL), habit(ms)];
const onTimer =
  (everyMs: number): Habit =>
  (ms) =>
    ms % everyMs === 0 ? commit(WAL) : write(WAL);

/**
 * What the master does before each sample, the status's reason with `OnSync`, and whether init
 * finds OnSync safe.
 */
test.each<readonly [string, Habit, string, boolean]>([
  ["syncs its WAL", () => commit(WAL), "OnSync", true],
  ["syncs a journal too", beside(() => commit("journal")), "OnSync", true],
  ["syncs with syncfs", () => [write(WAL), report(undefined)], "OnSync", true],
  ["writes two bytes once", beside((ms) => ms === 5000 && write("id")), "OnSync", true],
  ["writes them twice", beside((ms) => ms % 8000 === 5000 && write("id")), "OnSync", true],
  ["writes an excluded file", beside(() => write("text.log")), "OnSync", true],
  ["has just written two bytes", beside((ms) => ms === 19_000 && write("id")), "NoSyncYet", false],
  ["writes them every 6 s", beside((ms) => ms % 6000 === 1000 && write("id")), "NeverSyncs", false],
  ["never syncs a journal", beside(() => write("journal")), "NeverSyncs", false],
  ["never syncs a second database", beside(() => write("b/000003.log")), "NeverSyncs", false],
  ["syncs only at its start", onTimer(Infinity), "NeverSyncs", false],
  ["syncs every 5 s", onTimer(5000), "NeverSyncs", false],
  ["syncs a file outside", beside(syncOutside), "WritesOutside", false],
  ["is statically linked", () => write(WAL), "LibraryNotLoaded", false],
  // The status assumes that a master syncs before it answers. With this one, writes would be lost.
  ["syncs every second", onTimer(1000), "OnSync", false],
])("init and the status find the same in a master that %s", async (_, act, reason, isSafe) => {
  for (let ms = 0; ms <= 20_000; ms += SAMPLE_MS) {
    act(ms);
    await activity.sample(SERVING, ms);
    if (ms % TICK_MS === 0) {
      evidence.tick({ changes: await changes.scan(), isServing: true, isOpening: false });
    }
  }
  const status = protectionOf(evidence.verdict, inspection());
  const behavior = {
    ...activity.writes,
    inspection: inspection(),
    unprotected: [],
    barriers: 0,
    ports: [{ host: "::", port: 8080, hasClients: true }],
    udpPorts: [],
    unixClients: [],
  };
  expect(status.reason).toBe(reason);
  expect(behavior.syncs).toEqual(evidence.verdict);
  expect(recommend(behavior)).toMatchObject({ durability: "OnReply", risks: [] });
  expect(recommend(behavior, "OnSync")?.risks.length === 0).toBe(isSafe);
  if (status.state !== "Protected") {
    expect(recommend(behavior, "OnSync")?.risks).toEqual([status.message]);
  }
});

test("changes count from the first client on, and lapses from when the master listens", async () => {
  let nowMs = 0;
  const pass = async (act: () => void, isListening: boolean, hasClients: boolean) => {
    for (let samples = 0; samples < 25; samples++) {
      act();
      await activity.sample({ isListening, hasClients }, (nowMs += SAMPLE_MS));
    }
  };
  await pass(() => [commit(WAL), write("progress")], false, false);
  expect(activity.writes.syncs.reason).toBe("NeverSyncs");
  await pass(() => commit("heartbeat"), true, false);
  expect(activity.writes.files).toEqual([]);
  await pass(() => commit(WAL), true, true);
  expect(activity.writes).toEqual({
    files: [{ path: "db/*.log", changes: 25 }],
    syncs: { reason: "OnSync", files: [] },
    syncedLate: [],
  });
});
