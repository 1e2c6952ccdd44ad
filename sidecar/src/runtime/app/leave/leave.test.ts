/**
 * The rule: `leave` either gives a directory the newest data and ends the cluster for good, or it
 * changes neither the databases nor the cluster.
 *
 * Its dimensions are the disk on which it runs, who calls it, the end of the log, the step at which
 * it is interrupted, and the moment at which another process writes to the log.
 */
import {
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  rmSync,
  statSync,
  truncateSync,
  utimesSync,
  writeFileSync,
} from "node:fs";
import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import { casesOfTurn } from "../../../../../e2e/tools/all-tests.ts";
import type { FileSystem } from "../../../base/file-system.ts";
import { MetaMasterError } from "../../../base/errors.ts";
import { readProcFile } from "../../../base/system/proc-file.ts";
import { codeOf } from "../../../base/testing/error-code.ts";
import type { Bucket } from "../../../bucket/bucket.ts";
import { makeRecoveryWriter } from "../../../log/claim.ts";
import {
  encodeCluster,
  openCluster,
  readCluster,
  restoreIdentity,
} from "../../../log/cluster-identity.ts";
import { DeletionCheck } from "../../../log/deletion-check.ts";
import { CLUSTER_KEY, ENTRY_BODY_BYTES_MAX, type Operation } from "../../../log/format/entry.ts";
import { EMPTY_FILE_SET } from "../../../log/format/file-set.ts";
import type { ClusterEnd, Draft } from "../../../log/log-types.ts";
import { FileTail } from "../../../member/tail/file-tail.ts";
import { encodePiece } from "../../../member/tail/piece.ts";
import { handoverDraft } from "../../../member/term/epoch-writer.ts";
import { ModelDatabase } from "../../../replica/ship/testing/model-database.ts";
import { encodeState, type LocalState } from "../../../replica/disk/local-state.ts";
import type { Progress } from "../../../replica/disk/progress.ts";
import { BEGINNINGS } from "../../../replica/testing/beginnings.ts";
import {
  deadline,
  differences,
  rowCount,
  World,
  type Member,
} from "../../../replica/testing/replica-world.ts";
import { parseConfig } from "../../config/load-config.ts";
import { DatabaseLockout } from "../../pod/database-lockout.ts";
import { lockDirectory } from "../lock-directory.ts";
import { storeOf } from "../store.ts";
import { openSystem } from "../system.ts";
import { haltingAtClosingClaim } from "./closing-claim.ts";
import { leave, type LeaveResult } from "./leave.ts";

const system = openSystem();
let world: World;

/** Opens a world on Kubernetes, where `leave` accepts the most kinds of disks. */
async function openWorld(): Promise<void> {
  world = await World.open();
  const namespace = { name: "production", uid: "production" };
  world.settings = { election: "Lease", leaseMs: 5000, durability: "Async", namespace };
}

beforeEach(openWorld);
afterEach(() => world.close());

/** Runs before each call of a method, and may throw to make that call fail. */
type Hook = (method: string, path: unknown) => Promise<void> | void;

function hooked<T extends object>(target: T, before: Hook): T {
  return new Proxy(target, {
    get: (_, name) => {
      const value: unknown = Reflect.get(target, name);
      if (typeof value !== "function") return value;
      return async (...args: unknown[]): Promise<unknown> => {
        // Other calls of this test still need the bucket.
        if (name === "close") return undefined;
        await before(String(name), args[0]);
        return await Reflect.apply(value, target, args);
      };
    },
  });
}

interface RunOptions {
  readonly yes?: boolean;
  /** Sees each call to the disk and the bucket. */
  readonly before?: Hook;
  /** By default, the caller is in the cluster's namespace, if that has one. */
  readonly namespaceUid?: string | undefined;
  readonly report?: Progress["report"];
}

/** Runs `leave` on the member's directory. */
function runLeave(member: Member, options: RunOptions = {}): Promise<LeaveResult | undefined> {
  const { yes = true, before = () => undefined, report = () => undefined } = options;
  const { namespaceUid } = { namespaceUid: world.settings?.namespace?.uid, ...options };
  const settings = {
    cluster: "test",
    member: member.name,
    dataDirectory: member.directory,
    bucket: { url: "file:///unused" },
  };
  const source = { file: `${world.root}/metamaster.yaml`, assignments: [], environment: {} };
  const deps = {
    system: { ...system, fs: hooked<FileSystem>(system.fs, before) },
    logger: member.logged,
  };
  const bucket = hooked<Bucket>(world.bucket, before);
  return leave(
    {
      ...deps,
      config: parseConfig(JSON.stringify(settings), source).config,
      namespaceUid,
      progress: { report },
      openStore: () => storeOf({ repeatMsMax: undefined }, deps, async () => bucket),
    },
    () => yes,
    deadline(),
  );
}

/** Returns the outcome of `leave`, or else the reason of its refusal or the code of its error. */
async function outcomeOf(leaving: Promise<LeaveResult | undefined>): Promise<string> {
  try {
    return (await leaving)?.outcome ?? "Planned";
  } catch (error) {
    if (!(error instanceof MetaMasterError)) throw error;
    return String(error.details["reason"] ?? error.code);
  }
}

async function readEnd(): Promise<ClusterEnd | undefined> {
  return (await readCluster(world.bucket, deadline()))?.ended;
}

/** Returns the bucket's objects, and the size and time of each file in the member's directory. */
function snapshotOf({ directory }: Member): object {
  const names = readdirSync(directory, { recursive: true, encoding: "utf8" }).toSorted();
  const files = names.map((name) => {
    const stat = statSync(`${directory}/${name}`);
    return stat.isFile() ? [name, stat.size, stat.mtimeMs] : name;
  });
  return { files, objects: objectsInBucket() };
}

function objectsInBucket(): string[][] {
  return world.bucket.entries().map(([key, bytes]) => [key, Buffer.from(bytes).toString("hex")]);
}

/** Checks that a master could open the database, and that only a quarantine is left of the member. */
function expectCleanedUp({ directory }: Member): void {
  const own = `${directory}/.metamaster`;
  expect(existsSync(own) ? readdirSync(own) : ["quarantine"]).toEqual(["quarantine"]);
  expect(statSync(`${directory}/db/LOCK`, { throwIfNoEntry: false })?.isDirectory()).not.toBe(true);
}

function newMember(name: string, directory = `${world.root}/${name}`): Member {
  const config = { beginning: BEGINNINGS.Adopt };
  const member = world.member(name, { directory, config, maxDelayMs: 3_600_000 });
  member.bootId = readProcFile("/proc/sys/kernel/random/boot_id").trim();
  mkdirSync(directory, { recursive: true });
  return member;
}

function copyOf(original: Member, name: string, folder = "copy"): Member {
  const copy = newMember(name, `${world.root}/${folder}`);
  cpSync(original.directory, copy.directory, { recursive: true });
  return copy;
}

interface Cluster {
  /** It was primary first, and has 3 rows that never reached the log. */
  readonly diverged: Member;
  /** It has followed only the first 10 rows. */
  readonly behind: Member;
  /** The last primary. Its disk has 32 rows, of which the log has 30. */
  readonly primary: Member;
  /** A copy of the last primary's directory, from when the same process was still a standby. */
  readonly earlier: Member;
  readonly database: ModelDatabase;
  /** The database as it was with the first 10 rows. */
  readonly first: ModelDatabase;
}

async function makeCluster(): Promise<Cluster> {
  const diverged = newMember("diverged");
  const first = await diverged.create();
  await first.put(10);
  await first.flush();
  await diverged.lead();
  await diverged.checkpoint();
  const behind = newMember("behind");
  // Only a new process records this machine's boot ID, without which the disk may be a clone.
  await behind.restart();
  await behind.follow();
  await diverged.die();

  const primary = newMember("primary");
  await primary.restart();
  await primary.follow();
  const earlier = copyOf(primary, "primary", "earlier");
  await primary.lead();
  const database = first.clone(`${primary.directory}/db`);
  const shared = first.clone();
  await first.put(3, 20);
  await database.reopen();
  await database.put(20);
  await primary.checkpoint();
  await primary.die();
  await database.put(2);
  return { diverged, behind, primary, earlier, database, first: shared };
}

const RELEASE = handoverDraft("release", "", 0);

async function append({ writer }: Member, draft: Draft): Promise<void> {
  await writer!.append(draft, deadline());
}

/** Lets the log name the primary's tail, which has so many pieces that the log lacks. */
async function nameTails(primary: Member, pieces: 0 | 1): Promise<void> {
  const deps = { ...system, logger: primary.logged };
  const tail = new FileTail(primary.replica.folders, ENTRY_BODY_BYTES_MAX, deps);
  const connection = "c".repeat(32);
  const tails = { primary: await tail.prepare(2), successor: "f".repeat(32), logged: 0, synced: 0 };
  const content = { operations: [{ type: "remove", file: "@extra/x" } as const], sequences: [] };
  if (pieces === 1) {
    await tail.append(
      connection,
      { number: 1, bytes: encodePiece({ kind: "wal", more: false, ...content }) },
      0,
    );
  }
  await tail.close();

  const successor = { member: "other", connection, detectionMs: 5000, tails };
  await append(primary, { ...RELEASE, kind: "successor", operations: [], successor });
}

const FAILURE: Operation = {
  type: "failure",
  member: "primary",
  terms: 1,
  cause: "DiskFailed",
  code: "",
  isRollout: false,
  reason: "its disk hangs",
};

/** The ways in which the log can end. A running primary looks like one that has crashed. */
const LOG_ENDS = {
  "a release": ({ primary }) => append(primary, RELEASE),
  "a crash": async () => undefined,
  "a release after a failure": ({ primary }) =>
    append(primary, { ...RELEASE, operations: [...RELEASE.operations, FAILURE] }),
  "a release by the successor": async () => {
    const last = (await world.entries()).at(-1)!;
    const self = { cluster: world.cluster.uid, writer: { member: "other", nonce: "0".repeat(32) } };
    const open = makeRecoveryWriter(self, {
      ...system,
      bucket: world.bucket,
      onError: () => undefined,
    });
    await (await open(last.header, last.position, deadline())).append(RELEASE, deadline());
  },
  "tails that add nothing": ({ primary }) => nameTails(primary, 0),
  "tails with a write": ({ primary }) => nameTails(primary, 1),
  "another cluster": async () =>
    world.bucket.poke(CLUSTER_KEY, encodeCluster({ ...world.cluster, uid: "1", name: "other" })),
  "an end on another member": async ({ primary }) => {
    await append(primary, RELEASE);
    await runLeave(newMember("other"));
  },
} satisfies Record<string, (cluster: Cluster) => Promise<void>>;

/** The disks on which `leave` can run. */
const DISKS = {
  "the last primary": ({ primary }) => primary,
  "the last primary, damaged": ({ primary }) => {
    const path = `${primary.directory}/db`;
    rmSync(`${path}/${readdirSync(path).find((name) => name.endsWith(".sst"))}`);
    return primary;
  },
  "a copy of the last primary": ({ primary }) => copyOf(primary, "primary"),
  "a standby that is behind": ({ behind }) => behind,
  "a copy of a standby": ({ behind }) => copyOf(behind, "behind"),
  "a copy of the last primary from its time as a standby": ({ earlier }) => earlier,
  "a standby with the primary's name": async () => {
    const member = newMember("primary", `${world.root}/namesake`);
    await member.restart();
    // It needs a nonce that no process of the real primary has had.
    await member.restart();
    await member.follow();
    return member;
  },
  "a standby that a plain master has used": async ({ behind, first }) => {
    // RocksDB gives this MANIFEST the same number as the one that the last primary has created.
    const database = first.clone(`${behind.directory}/db`);
    await database.reopen();
    await database.put(50);
    return behind;
  },
  "a standby that has not saved its last entries": async ({ behind }) => {
    await behind.catchUp();
    return behind;
  },
  "an earlier primary": ({ diverged }) => diverged,
  "an empty directory": () => newMember("new"),
  "databases without a state": ({ diverged }) => {
    rmSync(diverged.replica.folders.state);
    return diverged;
  },
  "a damaged state": ({ primary }) => {
    writeFileSync(primary.replica.folders.state, "{}");
    return primary;
  },
} satisfies Record<string, (cluster: Cluster) => Member | Promise<Member>>;

type Disk = keyof typeof DISKS;
type LogEnd = keyof typeof LOG_ENDS;

/** The outcome for each end of the log: on the last primary's disk, and on that of another member. */
const OUTCOMES: Record<LogEnd, { readonly primary: string; readonly other: string }> = {
  "a release": { primary: "Left", other: "Left" },
  "a crash": { primary: "Left", other: "NotReleased" },
  "a release after a failure": { primary: "Left", other: "PrimaryFailed" },
  "a release by the successor": { primary: "Left", other: "PrimaryFailed" },
  "tails that add nothing": { primary: "Left", other: "TailsNamed" },
  "tails with a write": { primary: "TailsNamed", other: "TailsNamed" },
  "another cluster": { primary: "ForeignCluster", other: "ForeignCluster" },
  "an end on another member": { primary: "ClusterEnded", other: "ClusterEnded" },
};

function expectedOutcome(disk: Disk, end: LogEnd): string {
  if (disk === "databases without a state") return "NotJoined";
  if (disk === "a damaged state") return "DirectoryIncomplete";
  if (disk === "an empty directory" && end === "another cluster") return "ClusterNameDiffers";

  const { primary, other } = OUTCOMES[end];
  if (disk === "the last primary") return primary;
  if (disk === "the last primary, damaged") return primary === "Left" ? "DiskDamaged" : primary;
  if (disk === "a standby that a plain master has used" && other === "Left") return "UsedByMaster";
  // After a release it can't be told from the last primary that has repaired its disk.
  if (disk === "a standby with the primary's name" && other === "PrimaryFailed") return "Left";
  return other;
}

/** Builds a cluster whose log has this end, and returns the member with this disk, locked out. */
async function prepare(disk: Disk, end: LogEnd): Promise<Member> {
  const cluster = await makeCluster();
  // No member can follow the log of another cluster or of an ended one.
  const isClosed = end === "another cluster" || end === "an end on another member";
  if (!isClosed) await LOG_ENDS[end](cluster);
  const member = await DISKS[disk](cluster);
  if (isClosed) await LOG_ENDS[end](cluster);
  new DatabaseLockout(member.directory, []).engage();
  return member;
}

/** Checks that the member has the newest rows, and that no member can continue the cluster. */
async function expectLeft(member: Member, disk: Disk): Promise<void> {
  expect(rowCount(await member.disk())).toBe(disk === "the last primary" ? 32n : 30n);
  expectCleanedUp(member);
  const last = (await world.entries()).at(-1)!;
  expect(await readEnd()).toMatchObject({ member: member.name, slot: last.position.slot - 1 });
  const reader = haltingAtClosingClaim(world.reader(), "");
  expect(await codeOf(reader.read(last.position.slot, deadline()))).toBe("ClusterEnded");
}

const cases = (Object.keys(DISKS) as Disk[]).flatMap((disk) =>
  (Object.keys(LOG_ENDS) as LogEnd[]).map(
    (end) => [disk, end, expectedOutcome(disk, end)] as const,
  ),
);

/** The cases that run in every turn, because each is the only guard of a rule. */
const KEY_CASES = new Set([
  "the last primary, damaged/a release",
  "a standby with the primary's name/a crash",
  "a copy of the last primary from its time as a standby/a crash",
  "a standby that a plain master has used/a release",
  "a standby that has not saved its last entries/a release",
]);
const keyCases = cases.filter(([disk, end]) => KEY_CASES.has(`${disk}/${end}`));

// The step has no common factor with the number of log ends, so that each turn mixes disks and ends.
test.each([...new Set([...keyCases, ...casesOfTurn(cases, 23)])])(
  "on %s, after %s, the outcome is %s",
  async (disk, end, expected) => {
    const member = await prepare(disk, end);
    const succeeds = expected === "Left" || expected === "NotJoined";
    const before = snapshotOf(member);
    const files = await member.disk();
    const objects = objectsInBucket();

    expect(await outcomeOf(runLeave(member, { yes: false }))).toBe(succeeds ? "Planned" : expected);
    expect(snapshotOf(member)).toEqual(before);

    expect(await outcomeOf(runLeave(member))).toBe(expected);
    if (expected === "Left") {
      await expectLeft(member, disk);
    } else if (expected === "NotJoined") {
      expect(differences(await member.disk(), files)).toEqual([]);
      expect(objectsInBucket()).toEqual(objects);
      expectCleanedUp(member);
    } else {
      expect(snapshotOf(member)).toEqual(before);
    }
  },
);

describe("after all members have stopped cleanly", () => {
  const OWN: Disk[] = ["the last primary", "a standby that is behind"];
  const OTHERS: Disk[] = [
    "a copy of the last primary",
    "a copy of a standby",
    "an empty directory",
  ];
  /** The outcomes in a member's own directory, and in any other. "none" is outside of Kubernetes. */
  const CALLERS = [
    { cluster: "none", caller: "none", own: "Left", other: "NotAMember" },
    { cluster: "none", caller: "staging", own: "OtherNamespace", other: "OtherNamespace" },
    { cluster: "production", caller: "none", own: "OtherNamespace", other: "OtherNamespace" },
    { cluster: "production", caller: "staging", own: "OtherNamespace", other: "OtherNamespace" },
    { cluster: "production", caller: "production", own: "Left", other: "Left" },
  ];

  test.each(
    CALLERS.flatMap(({ own, other, ...namespaces }) => [
      ...OWN.map((disk) => ({ ...namespaces, disk, expected: own })),
      ...OTHERS.map((disk) => ({ ...namespaces, disk, expected: other })),
    ]),
  )(
    "with the cluster's namespace $cluster and the caller's $caller, on $disk, the outcome is $expected",
    async ({ cluster, caller, disk, expected }) => {
      if (cluster === "none") world.settings = undefined;
      const member = await prepare(disk, "a release");
      const before = snapshotOf(member);

      const namespaceUid = caller === "none" ? undefined : caller;
      expect(await outcomeOf(runLeave(member, { namespaceUid }))).toBe(expected);
      if (expected === "Left") await expectLeft(member, disk);
      else expect(snapshotOf(member)).toEqual(before);
    },
  );
});

// e2e/cli/leave-volumes.test.ts has real snapshots and mounts.
describe("on machines", () => {
  /** How the saved state differs from what the machine says about the directory, and the outcome. */
  const PLACES: [string, Partial<LocalState>, string][] = [
    ["in the member's own directory", {}, "Left"],
    ["after a reboot, or on a clone of the machine", { bootId: "another" }, "NotAMember"],
    ["on a snapshot that is mounted in the member's place", { device: "1" }, "NotAMember"],
    ["on a snapshot that has got the member's device number", { path: "/" }, "NotAMember"],
    ["if the member's path is gone", { path: "/no/such/directory" }, "NotAMember"],
  ];
  const MEMBERS: [Disk, LogEnd][] = [
    ["the last primary", "a release"],
    ["the last primary", "a crash"],
    ["the last primary", "tails that add nothing"],
    ["a standby that is behind", "a release"],
  ];

  const cells = MEMBERS.flatMap((member) => PLACES.map((place) => [...member, ...place] as const));

  test.each([...new Set([...cells.slice(0, PLACES.length), ...casesOfTurn(cells, 7)])])(
    "with the disk of %s, after %s, %s, the outcome depends on the place alone",
    async (disk, end, _place, change, expected) => {
      world.settings = undefined;
      const member = await prepare(disk, end);
      const found = await member.deps.store.read();
      if (found.found !== "state") throw new Error("the member has no state");
      await member.deps.store.write({ ...found.state, ...change });
      const before = snapshotOf(member);

      expect(await outcomeOf(runLeave(member))).toBe(expected);
      if (expected === "Left") await expectLeft(member, disk);
      else expect(snapshotOf(member)).toEqual(before);
    },
  );

  test("a primary whose state has no path, as 0.4.0 has saved it, can leave", async () => {
    world.settings = undefined;
    const member = await prepare("the last primary", "a release");
    const found = await member.deps.store.read();
    if (found.found !== "state") throw new Error("the member has no state");
    const { path: _path, ...state } = found.state;
    writeFileSync(member.replica.folders.state, await encodeState(state));
    expect(await outcomeOf(runLeave(member))).toBe("Left");
  });

  test("after a reboot, the member can leave once it has been primary again", async () => {
    world.settings = undefined;
    const member = await adopt();
    const { bootId } = member;
    member.bootId = "an earlier boot";
    await member.restart();
    await member.lead();
    await member.die();
    expect(await outcomeOf(runLeave(member))).toBe("NotAMember");

    member.bootId = bootId;
    await member.restart();
    await member.lead();
    await member.die();
    expect(await outcomeOf(runLeave(member))).toBe("Left");
  });
});

// Dimensions: what the disk has in place of the log's version, when that was written, and whether
// the primary had saved its state since it shipped the file.
describe("after a reboot, if an extra file of the last primary differs from the log", () => {
  const SAVED_AGO_S = 60;
  test.each([
    { what: "changed after the last entry", agoS: -5, isSaved: false, expected: "Left" },
    { what: "changed but never shipped", agoS: 30, isSaved: true, expected: "Left" },
    { what: "removed but never shipped", isSaved: true, expected: "Left" },
    { what: "older than the saved state", agoS: 90, isSaved: true, expected: "DiskDamaged" },
    { what: "older than the last entries", agoS: 30, isSaved: false, expected: "DiskDamaged" },
    { what: "lost since the last entries", isSaved: false, expected: "DiskDamaged" },
    { what: "emptied", text: "", agoS: -5, isSaved: true, expected: "DiskDamaged" },
  ])("and was $what, the outcome is $expected", async ({ text, agoS, isSaved, expected }) => {
    const member = newMember("primary");
    const database = await member.create();
    const path = `${member.directory}/extra`;
    writeFileSync(path, "shipped");
    await member.lead();
    const { fileSet } = member.shipper!;
    await member.die();
    await database.put(10);

    const { store } = member.deps;
    const found = await store.read();
    if (found.found !== "state") throw new Error("the primary has no state");
    const nowS = world.clock.wallMs() / 1000;
    await store.write({
      ...found.state,
      bootId: "an earlier boot",
      fileSet: isSaved ? fileSet : { ...found.state.fileSet, files: new Map() },
      shippedThroughMs: (nowS - SAVED_AGO_S) * 1000,
    });
    rmSync(path);
    if (agoS !== undefined) {
      writeFileSync(path, text ?? "other");
      utimesSync(path, nowS - agoS, nowS - agoS);
    }
    const files = await member.disk();

    expect(await outcomeOf(runLeave(member))).toBe(expected);
    expect(differences(await member.disk(), files)).toEqual([]);
  });
});

test.each(["has files", "has no files"])(
  "a torn WAL with two-phase commit is truncated if the log %s",
  async (log) => {
    const member = newMember("primary");
    const path = `${member.directory}/db`;
    const database = await ModelDatabase.create(system.fs, { path, twoPhase: true });
    await (log === "has files" ? member.lead() : claimWithoutUpload(member));
    await member.die();
    await database.switchWal();
    await database.put(1, 1000);
    truncateSync(database.walFile, 50);

    expect(await outcomeOf(runLeave(member))).toBe("Left");
    expect(statSync(database.walFile).size).toBe(0);
  },
);

test("it reports its progress while it compares a disk for the quarantine", async () => {
  const member = await prepare("a copy of the last primary", "a release");
  const phases: string[] = [];
  let beforeFirstChange: string[] = [];
  await runLeave(member, {
    report: (phase) => phases.push(phase),
    before: justBefore("writeFileAtomic", async () => (beforeFirstChange = [...phases])),
  });
  expect(beforeFirstChange).toContain("compare");
});

test("the writes of an earlier primary stay in a quarantine, which the result lists", async () => {
  const result = await runLeave(await prepare("an earlier primary", "a release"));
  expect(result?.quarantines).toEqual([expect.stringMatching(/quarantine\/.*-epoch1$/)]);
  expect(existsSync(`${result?.quarantines[0]}/report.json`)).toBe(true);
});

test("a standby downloads only the tables that it lacks", async () => {
  const member = await prepare("a standby that is behind", "a release");
  const inodes = (): number[] =>
    readdirSync(`${member.directory}/db`)
      .filter((name) => name.endsWith(".sst"))
      .map((name) => statSync(`${member.directory}/db/${name}`).ino);
  const before = inodes();
  await runLeave(member);
  expect(before).toHaveLength(1);
  expect(inodes()).toEqual(expect.arrayContaining(before));
});

test("a last primary that has repaired its disk after a failure can leave", async () => {
  const member = await prepare("the last primary, damaged", "a release after a failure");
  await member.restart();
  await member.follow();
  expect(await outcomeOf(runLeave(member))).toBe("Left");
  await expectLeft(member, "the last primary, damaged");
});

test("it is refused while a member runs in the directory", async () => {
  const member = await prepare("the last primary", "a crash");
  const deps = { system, logger: member.logged, folders: member.replica.folders };
  const lock = await lockDirectory({ ...deps, waitsForOthers: false }, deadline());
  expect(await outcomeOf(runLeave(member))).toBe("DirectoryInUse");
  await lock.release();
  expect(await readEnd()).toBeUndefined();
});

async function adopt(): Promise<Member> {
  const member = newMember("adopting");
  await (await member.create()).put(10);
  new DatabaseLockout(member.directory, []).engage();
  return member;
}

async function claimWithoutUpload(member: Member): Promise<void> {
  member.writer = await member.claim(EMPTY_FILE_SET.position, 1);
  await member.localReplica.prepareAhead(EMPTY_FILE_SET, member.writer.position, 1, deadline());
}

function denyReads(method: string): void {
  if (method === "get") throw new MetaMasterError("BucketAccessDenied", "The keys are wrong.");
}

describe("after an adoption that has failed", () => {
  test("it needs no bucket if the member has never reached one", async () => {
    const member = await adopt();
    expect(await outcomeOf(runLeave(member, { before: denyReads }))).toBe("NotJoined");
    expect(member.logged.has("warn", "The keys are wrong")).toBe(true);
    expect(rowCount(await member.disk())).toBe(10n);
    expectCleanedUp(member);
  });

  test.each(["NotJoined", "Left"])(
    "a directory that a member can't scan is unlocked, with the outcome %s",
    async (expected) => {
      const member = await adopt();
      if (expected === "Left") await claimWithoutUpload(member);
      await member.create(`${"a".repeat(200)}/${"b".repeat(200)}`);
      expect(await codeOf(member.reconcile())).toBe("DatabasePathTooLong");

      const result = await runLeave(member);
      expect(result).toMatchObject({ outcome: expected, databases: { length: 2 } });
      expectCleanedUp(member);
    },
  );

  test("only the adopting member can end a cluster whose log has no files", async () => {
    const member = await adopt();
    const other = newMember("other");
    expect(await outcomeOf(runLeave(other))).toBe("EmptyLog");
    await claimWithoutUpload(member);
    await append(member, RELEASE);

    expect(await outcomeOf(runLeave(other))).toBe("NoDatabase");
    expect(await outcomeOf(runLeave(member))).toBe("Left");
    expect(rowCount(await member.disk())).toBe(10n);
    expectCleanedUp(member);
  });
});

test("a copy of a member whose first upload has not begun can't end its cluster", async () => {
  world.settings = undefined;
  const member = await adopt();
  await member.restart();
  await claimWithoutUpload(member);
  expect(await outcomeOf(runLeave(copyOf(member, member.name)))).toBe("NotAMember");
  expect(await outcomeOf(runLeave(member))).toBe("Left");
});

describe("after an interruption", () => {
  const CHANGES = /^(put|putIfAbsent|writeFileAtomic|rename|removeTree)$/;
  const CHANGES_MAX = 100;

  /** Returns a hook that lets `count` changes happen, and then fails every call. */
  function dieAfter(count: number): Hook {
    let left = count;
    return (method) => {
      if (CHANGES.test(method)) left--;
      if (left < 0) throw new Error("interrupted");
    };
  }

  test.each<[Disk, LogEnd]>([
    ["the last primary", "a crash"],
    ["an earlier primary", "a release"],
    ["an empty directory", "a release"],
  ])(
    "at any step on %s, after %s, the next run finishes",
    async (disk, end) => {
      for (const count of casesOfTurn([...Array(CHANGES_MAX).keys()], 25)) {
        await world.close();
        await openWorld();
        const member = await prepare(disk, end);
        const error = await codeOf(runLeave(member, { before: dieAfter(count) }));
        expect([count, await outcomeOf(runLeave(member))]).toEqual([count, "Left"]);
        await expectLeft(member, disk);
        if (error === "none") return;
        expect(error).toContain("interrupted");
      }
      throw new Error(`leave makes more than ${CHANGES_MAX} changes`);
    },
    120_000,
  );

  test.each(casesOfTurn(["links", "state.json", "alive"], 3))(
    "before %s was removed, the next run keeps what the master has written since",
    async (name) => {
      const { primary, database } = await makeCluster();
      const before: Hook = (method, path) => {
        if (method === "removeTree" && String(path).endsWith(name)) throw new Error("interrupted");
      };
      await expect(runLeave(primary, { before })).rejects.toThrow("interrupted");
      await database.reopen();
      await database.put(5);
      await database.compact();
      const files = await primary.disk();

      expect(await outcomeOf(runLeave(primary))).toBe("Left");
      expect(differences(await primary.disk(), files)).toEqual([]);
      expectCleanedUp(primary);
    },
  );
});

/** Returns a hook that runs `work` once, just before the first call of this method. */
function justBefore(wanted: string, work: () => Promise<unknown>): Hook {
  let isDone = false;
  return async (method) => {
    if (method !== wanted || isDone) return;
    isDone = true;
    await work();
  };
}

describe("if another process writes to the log", () => {
  const MOMENTS = [
    ["while the data is prepared", "writeFileAtomic"],
    ["before the cluster is marked", "put"],
    ["before the log is closed", "putIfAbsent"],
  ];

  test.each(casesOfTurn(MOMENTS, 3, 2))("a claim %s keeps the cluster alive", async (_, method) => {
    const member = await prepare("a standby that is behind", "a release");
    const identity = await readCluster(world.bucket, deadline());
    const before = justBefore(method, () => newMember("other").lead());

    expect(await outcomeOf(runLeave(member, { before }))).toBe("LogContinued");
    expect(await readCluster(world.bucket, deadline())).toEqual(identity);
    expect(statSync(`${member.directory}/db/LOCK`).isDirectory()).toBe(true);
    expect(await outcomeOf(runLeave(member))).toBe("NotReleased");
  });

  test("a claim during an interruption makes the next run take the mark back", async () => {
    const member = await prepare("a standby that is behind", "a release");
    const before = justBefore("putIfAbsent", () => Promise.reject(new Error("interrupted")));
    await expect(runLeave(member, { before })).rejects.toThrow("interrupted");
    await newMember("other").lead();

    expect(await outcomeOf(runLeave(member))).toBe("LogContinued");
    expect(await readEnd()).toBeUndefined();
  });

  test("of two members that leave at once, the loser keeps the end of the winner", async () => {
    const member = await prepare("a standby that is behind", "a release");
    const winner = newMember("other");
    const before = justBefore("put", () => runLeave(winner));

    expect(await outcomeOf(runLeave(member, { before }))).toBe("ClusterEnded");
    await expectLeft(winner, "an empty directory");
  });
});

describe("once the cluster has ended", () => {
  test("an older or empty directory of the same member is not reported as left", async () => {
    const member = await prepare("a standby that is behind", "a release");
    const older = copyOf(member, member.name);
    await runLeave(member);
    expect(await outcomeOf(runLeave(older))).toBe("ClusterEnded");
    const empty = newMember(member.name, `${world.root}/empty`);
    expect(await outcomeOf(runLeave(empty))).toBe("ClusterEnded");
  });

  test("no member can join, claim, append, or store the identity again", async () => {
    const { primary, behind } = await makeCluster();
    await runLeave(primary);
    const { bucket, cluster, clock } = world;
    const check = new DeletionCheck({ bucket, clock, cluster });
    const ownClaim = { slot: 0, writer: primary.writer!.writer };

    const attempts = [
      () => openCluster({ ...system, bucket }, { name: "test", uid: undefined }, deadline()),
      () => check.beforeClaim(deadline()),
      () => check.afterClaim(EMPTY_FILE_SET.position, 0, deadline()),
      () => check.checkWhileIdle(deadline()),
      () => restoreIdentity(bucket, behind.replica.reader, ownClaim, deadline()),
    ];
    for (const attempt of attempts) expect(await codeOf(attempt())).toBe("ClusterEnded");
    expect(await codeOf(append(primary, RELEASE))).toBe("Fenced");
  });
});
