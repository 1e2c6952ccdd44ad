import {
  appendFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  renameSync,
  rmSync,
  statSync,
} from "node:fs";
import { connect, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import { SystemClock } from "../../base/system/system-clock.ts";
import { silent } from "../../base/testing/silent-logger.ts";
import { SyncServer } from "./sync-server.ts";
import { testProblems } from "../../base/testing/test-problems.ts";

interface Barrier {
  readonly resolve: () => void;
  readonly reject: (error: Error) => void;
  readonly signal: AbortSignal;
}

/** Its sleeps can be shortened. */
class FastClock extends SystemClock {
  speed = 1;

  override sleep(ms: number, signal?: AbortSignal): Promise<void> {
    return super.sleep(ms / this.speed, signal);
  }
}

let clock: FastClock;
let ticks: number;
let directory: string;
let server: SyncServer;
let stop: AbortController;
let ended: Promise<void>;
let barriers: Barrier[];
/** The MANIFEST that CURRENT names. */
let manifest: string | Error | undefined;
let manifestBytes: number;
let isStandby: boolean;
let warnings: string[];
const sockets: Socket[] = [];

const synced: unknown[] = [];

beforeEach(async () => {
  directory = mkdtempSync(join(tmpdir(), "mm-sync-"));
  for (const name of ["db", "state"]) mkdirSync(join(directory, "data", name), { recursive: true });
  appendFileSync(join(directory, "data/db/LOCK"), "");
  clock = new FastClock();
  ticks = 0;
  barriers = [];
  manifest = undefined;
  manifestBytes = 100;
  isStandby = false;
  warnings = [];
  stop = new AbortController();
  const logger = { ...silent, warn: (_: object, message: string) => void warnings.push(message) };
  server = new SyncServer(join(directory, "sync.sock"), {
    clock,
    logger,
    barrier: (signal) =>
      new Promise<void>((resolve, reject) => void barriers.push({ resolve, reject, signal })),
    whileMasterWaits: (wait) => wait,
    fs: new NodeFileSystem(),
    dataDirectory: join(directory, "data"),
    isReplicated: (path) => !path.startsWith("other") && path !== "state/lock",
    directories: () => [join(directory, "data/db")],
    manifestOf: async () => {
      if (manifest instanceof Error) throw manifest;
      return manifest === undefined
        ? undefined
        : { name: manifest, size: manifestBytes, inode: 1n };
    },
    isServing: () => {
      ticks++;
      return true;
    },
    isStandby: () => isStandby,
    onFileSynced: (inode) => void synced.push(inode),
  });
  await server.listen();
  ended = server.run(testProblems(logger), stop.signal);
});

afterEach(async () => {
  for (const socket of sockets.splice(0)) socket.destroy();
  stop.abort();
  await ended;
  rmSync(directory, { recursive: true });
});

async function until(isDone: () => boolean): Promise<void> {
  while (!isDone()) await clock.sleep(2);
}

/** Syncs a file of the database, like the library. A name that starts with "/" is below `data`. */
function sync(name: string): Asked {
  return ask(questionFor(join(directory, name.startsWith("/") ? "data" : "data/db", name)));
}

/** Creates the file if it is missing. */
function questionFor(path: string): string {
  mkdirSync(dirname(path), { recursive: true });
  if (!existsSync(path)) appendFileSync(path, "");
  const stat = statSync(path, { bigint: true });
  const kind = stat.isDirectory() ? "Directory" : "File";
  return [kind, process.pid, stat.dev, stat.ino, stat.nlink, 1, path].join(" ");
}

interface Asked {
  readonly socket: Socket;
  readonly returned: Promise<boolean>;
}

function ask(question: string): Asked {
  const socket = connect(join(directory, "sync.sock"));
  sockets.push(socket);
  socket.on("error", () => undefined);
  let answer = "";
  socket.on("data", (bytes) => (answer += bytes.toString()));
  socket.write(`${question}\0`);
  const returned = new Promise<boolean>((resolve) =>
    socket.once("close", () => resolve(answer !== "")),
  );
  return { socket, returned };
}

test("a sync of a WAL returns after the barrier, also if that fails at first", async () => {
  const { socket, returned } = sync("000012.log");
  await until(() => barriers.length === 1);
  barriers[0]?.reject(new MetaMasterError("BarrierFailed", "the bucket is away"));
  await until(() => barriers.length === 2);
  expect(socket.bytesRead).toBe(0);
  barriers[1]?.resolve();
  expect(await returned).toBe(true);
});

test("a sync that waits when the member ends never returns", async () => {
  const { returned } = sync("000012.log");
  await until(() => barriers.length === 1);
  stop.abort();
  expect(await returned).toBe(false);
});

test("the barrier ends with the master that asked for it", async () => {
  const { socket } = sync("000012.log");
  await until(() => barriers.length === 1);
  socket.destroy();
  await until(() => barriers[0]?.signal.aborted === true);
});

test("opening a database doesn't wait, but each later change of its MANIFEST does", async () => {
  expect(await sync("MANIFEST-000001").returned).toBe(true);
  manifest = "MANIFEST-000001";
  expect(await sync("").returned).toBe(true);
  expect(barriers).toHaveLength(0);
  const change = sync("MANIFEST-000001");
  await until(() => barriers.length === 1);
  barriers[0]?.resolve();
  await change.returned;
  // A MANIFEST that became too long is replaced: the change counts once CURRENT names the new one.
  expect(await sync("MANIFEST-000005").returned).toBe(true);
  manifest = "MANIFEST-000005";
  const replaced = sync("");
  await until(() => barriers.length === 2);
  barriers[1]?.resolve();
  expect(await replaced.returned).toBe(true);
  server.recordMasterStart(true);
  expect(await sync("MANIFEST-000009").returned).toBe(true);
  expect(await sync("").returned).toBe(true);
});

test("a flush that syncs the directory doesn't let the change of a MANIFEST pass", async () => {
  expect(await sync("MANIFEST-000001").returned).toBe(true);
  expect(await sync("MANIFEST-000005").returned).toBe(true);
  manifest = "MANIFEST-000001";
  expect(await sync("").returned).toBe(true);
  manifest = "MANIFEST-000005";
  const syncs = [sync(""), sync("")];
  await until(() => barriers.length === 2);
  for (const { resolve } of barriers) resolve();
  for (const { returned } of syncs) expect(await returned).toBe(true);
  // Later flushes change nothing that must be durable.
  expect(await sync("").returned).toBe(true);
});

test("after a restart the databases open only once everything from before is durable", async () => {
  expect(await sync("MANIFEST-000005").returned).toBe(true);
  server.recordMasterStart(false);
  expect(await sync("MANIFEST-000009").returned).toBe(true);
  manifest = "MANIFEST-000009";
  const opened = sync("");
  await until(() => barriers.length === 1);
  barriers[0]?.resolve();
  expect(await opened.returned).toBe(true);
});

test("a sync of an extra file or its directory waits, and that of a file that isn't replicated doesn't", async () => {
  expect(await sync("/other/000012.log").returned).toBe(true);
  expect(await sync("/state/lock").returned).toBe(true);
  for (const path of ["/state/binlog.000001", "/state/17.blob", "/state", "/"]) {
    const { returned } = sync(path);
    await until(() => barriers.length > 0);
    barriers.pop()?.resolve();
    expect(await returned).toBe(true);
  }
  expect(server.verdict.reason).toBe("NoSyncYet");
});

test("the sync of a table doesn't wait", async () => {
  questionFor(join(directory, "data/db/CURRENT"));
  expect(await sync("000017.sst").returned).toBe(true);
});

test("the sync of a directory returns on a standby", async () => {
  isStandby = true;
  expect(await sync("/state").returned).toBe(true);
});

test.each<[string, () => unknown]>([
  ["a new MANIFEST", () => (manifest = "MANIFEST-000005")],
  ["a flush", () => manifestBytes++],
])("a slow start is no fault, but %s without a sync is", async (_, change) => {
  clock.speed = 1000;
  manifest = "MANIFEST-000001";
  server.recordMasterStart(true);
  await until(() => ticks > 100);
  expect([server.verdict.reason, warnings]).toEqual(["MasterStarting", []]);
  change();
  await until(() => server.verdict.reason === "LibraryNotLoaded");
});

test("a new MANIFEST waits also if the database was opened with its old one", async () => {
  manifest = "MANIFEST-000005";
  const edit = sync("MANIFEST-000005");
  await until(() => barriers.length === 1);
  barriers[0]?.resolve();
  await edit.returned;
  await sync("MANIFEST-000009").returned;
  manifest = "MANIFEST-000009";
  const { returned } = sync("");
  const waits = until(() => barriers.length === 2 || stop.signal.aborted).then(() => "waits");
  expect(await Promise.race([waits, returned])).toBe("waits");
});

test("the sync of a new MANIFEST returns while CURRENT names none, as in a repair", async () => {
  manifest = new MetaMasterError("ManifestMissing", "There is no such file.");
  expect(await sync("MANIFEST-000001").returned).toBe(true);
});

test("a file outside the data directory is never read, and only its first sync waits", async () => {
  // Reading CURRENT would fail forever.
  manifest = new Error("it must not be read");
  const question = questionFor(join(directory, "stranger/MANIFEST-000001"));
  const first = ask(question);
  await until(() => barriers.length === 1);
  barriers[0]?.resolve();
  expect([await first.returned, await ask(question).returned]).toEqual([true, true]);
});

/** Syncs like `sync`, and lets the barrier succeed if there is one. */
async function isHeld(name: string): Promise<boolean> {
  const { socket, returned } = sync(name);
  await until(() => barriers.length > 0 || socket.closed);
  const barrier = barriers.pop();
  barrier?.resolve();
  expect(await returned).toBe(true);
  return barrier !== undefined;
}

function local(name: string): string {
  return join(directory, "data", name);
}

test.each<[string, () => Promise<void> | void]>([
  ["a new directory", () => mkdirSync(local("db/snapshots"))],
  [
    "a file that was renamed into it",
    async () => {
      await isHeld("/other/marker");
      renameSync(local("other/marker"), local("db/marker"));
    },
  ],
  [
    "a rename that follows the sync of a flush",
    async () => {
      for (const name of ["marker.new", ""]) await isHeld(name);
      renameSync(local("db/marker.new"), local("db/marker"));
    },
  ],
  [
    "the removal of its last extra file",
    async () => {
      for (const name of ["marker", ""]) await isHeld(name);
      rmSync(local("db/marker"));
    },
  ],
  [
    "the removal of the database",
    () => {
      for (const name of ["LOCK", "MANIFEST-000001"]) rmSync(local(`db/${name}`));
    },
  ],
])("the sync of a database's directory waits after %s", async (_, change) => {
  expect([await isHeld("MANIFEST-000001"), await isHeld("")]).toEqual([false, false]);
  await change();
  expect(await isHeld("")).toBe(true);
});

test("the sync of a database's directory doesn't wait once it has only RocksDB's files again", async () => {
  mkdirSync(local("db/archive"));
  for (const name of ["MANIFEST-000001", "marker"]) await isHeld(name);
  rmSync(local("db/marker"));
  expect([await isHeld(""), await isHeld("")]).toEqual([true, false]);
});

test("extra files don't hold the creation or repair of a database, which no barrier can cover", async () => {
  mkdirSync(local("db/lost"));
  for (const name of ["000000.dbtmp", "", "MANIFEST-000001", "000001.dbtmp", ""]) {
    expect([name, await isHeld(name)]).toEqual([name, false]);
  }
  expect(await isHeld("")).toBe(true);
});

test.each(["000017.sst", "MANIFEST-000005", "OPTIONS-000007", "CURRENT", "IDENTITY", "LOG"])(
  "%s is an extra file in a checkpoint, also where a database was before",
  async (name) => {
    await isHeld("MANIFEST-000001");
    renameSync(local("db"), local("other"));
    questionFor(local("db/CURRENT"));
    expect([await isHeld(name), await isHeld("")]).toEqual([true, true]);
  },
);

test("idle connections are closed before those of syncs that wait", async () => {
  sync("000004.log");
  await until(() => barriers.length === 1);
  let closed = 0;
  for (let idle = 0; idle < 600; idle++) {
    const socket = connect(join(directory, "sync.sock")).once("close", () => closed++);
    sockets.push(socket);
    await new Promise((resolve) => socket.once("connect", resolve));
  }
  await until(() => closed >= 600 - 511);
  expect(barriers[0]?.signal.aborted).toBe(false);
});

test("a socket that was removed is created again", async () => {
  clock.speed = 50;
  rmSync(join(directory, "sync.sock"));
  await until(() => warnings.some((text) => text.includes("was removed")));
  expect(existsSync(join(directory, "sync.sock"))).toBe(true);
  sync("000012.log");
  await until(() => barriers.length === 1);
});

test("a WAL that was moved before its first sync is known by the link that retains it", async () => {
  isStandby = true;
  const question = questionFor(join(directory, "moved"));
  mkdirSync(join(directory, "data/.metamaster/links/db"), { recursive: true });
  renameSync(join(directory, "moved"), join(directory, "data/.metamaster/links/db/000012.log"));
  ask(question);
  await until(() => barriers.length === 1);
});

test("a sync of all files waits for a barrier", async () => {
  synced.length = 0;
  ask("All 1 0 0 0 0 ");
  await until(() => barriers.length === 1);
  expect(synced).toEqual(["All"]);
});
