import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import {
  chmodSync,
  copyFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { promisify } from "node:util";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { silent } from "../../sidecar/src/base/testing/silent-logger.ts";
import { NodeFileSystem } from "../../sidecar/src/base/system/node-file-system.ts";
import { createSyncListener } from "../../sidecar/src/runtime/durability/sync-listener.ts";
import { onPath } from "../tools/apt.ts";
import { until } from "../tools/wait.ts";

const UNPRIVILEGED = 65534;
const isRoot = process.getuid?.() === 0;

let directory: string;
let stop: AbortController;
let running: Promise<void>;
/** The program's processes. */
let group = 0;
/** The syncs that must wait: the replicated file or the place, and how to let it continue. */
let questions: { readonly question: string; readonly confirm: () => void }[];

const run = promisify(execFile);

/** Builds `DIR/program`, and returns its path. */
async function compile(compiler: string, source = "syncing-program.c"): Promise<string> {
  const program = join(directory, "program");
  await run(compiler, ["-pthread", "-o", program, resolve("e2e/cli", source)]);
  return program;
}

beforeEach(async () => {
  directory = mkdtempSync(join(tmpdir(), "mm-syncs-"));
  mkdirSync(join(directory, "data/db"), { recursive: true });
  for (const path of ["", "data", "data/db"]) chmodSync(join(directory, path), 0o777);
  for (const name of ["hold", "sync-barrier.so"]) {
    copyFileSync(resolve("dist/sidecar/app", name), join(directory, name));
  }
  questions = [];
  group = 0;
  stop = new AbortController();
  const server = createSyncListener(join(directory, "sync.sock"), {
    logger: silent,
    fs: new NodeFileSystem(),
    dataDirectory: join(directory, "data"),
    isReplicated: (path) => path !== "db/LOG",
    onSync: async (sync) => {
      if (sync?.place === "Excluded" || sync?.place === "Outside") return;
      const question = sync?.place === "Replicated" ? sync.path : (sync?.place ?? "All");
      await new Promise<void>((confirm) => void questions.push({ question, confirm }));
    },
  });
  await server.listen();
  await server.listenAbstract(directory);
  running = server.run(stop.signal);
});

function signalGroup(signal: NodeJS.Signals): void {
  // 0 would be the group of the tests.
  if (group === 0) return;
  try {
    process.kill(-group, signal);
  } catch {
    // It has ended.
  }
}

afterEach(async () => {
  signalGroup("SIGKILL");
  stop.abort();
  await running;
  rmSync(directory, { recursive: true });
});

/** Starts `hold preload`, without the privileges that root has. `DIR`: the test's directory. */
const start = (...command: string[]) =>
  startAs(isRoot ? { uid: UNPRIVILEGED, gid: UNPRIVILEGED } : {}, command);

function startAs(
  user: { readonly uid?: number; readonly gid?: number },
  command: string[],
  launcher: readonly string[] = [],
) {
  const args = command.map((each) => each.replaceAll("DIR", directory));
  const [program = "", ...rest] = [...launcher, join(directory, "hold"), "preload", ...args];
  const child = spawn(program, rest, {
    env: { METAMASTER_SYNC: join(directory, "sync.sock"), METAMASTER_URL: directory },
    stdio: ["ignore", "pipe", "inherit"],
    detached: true,
    ...user,
  });
  group = child.pid ?? 0;
  let output = "";
  child.stdout.on("data", (bytes: Buffer) => (output += bytes.toString()));
  return once(child, "close").then(([code, signal]) => ({
    exit: (code ?? signal) as number | string,
    output,
  }));
}

const asked = async (count: number): Promise<void> =>
  void (await until("the program asks", () => questions.length >= count));

test("all syncs of a WAL wait, in each thread and process, and a signal fails none", async () => {
  await compile("cc");
  const ended = start(
    "DIR/program",
    "50",
    "DIR/data/db/LOG",
    "DIR/000012.log",
    "DIR/data/db/000012.log",
  );
  await asked(100);
  signalGroup("SIGUSR1");
  for (const { confirm } of questions) confirm();
  expect(await ended).toEqual({ exit: 0, output: "synced\n" });
  expect(questions.map(({ question }) => question)).toEqual(Array(100).fill("db/000012.log"));
});

/** `FILE` is the open file. Without a target it is removed. */
const moves: readonly (readonly [syncsBefore: number, from: string, to?: string])[] = [
  [0, "FILE"],
  [1, "FILE"],
  [1, "FILE", "FILE.1"],
  [1, "FILE", "DIR/data/db/old"],
  [1, "FILE", "DIR/elsewhere"],
  [1, "DIR/data/db", "DIR/moved"],
];

test.each(
  ["000012.log", "MANIFEST-000004"].flatMap((name) => moves.map((move) => ({ name, move }))),
)(
  "the sync of $name waits for a barrier after the move $move",
  async ({ name, move: [syncs, ...paths] }) => {
    await compile("cc", "moving-program.c");
    const file = join(directory, "data/db", name);
    const given = paths.map((path = "") => path.replace("FILE", file));
    const ended = start("DIR/program", file, String(syncs), ...given);
    for (let count = 1; count <= syncs + 1; count++) {
      await asked(count);
      questions.at(-1)?.confirm();
    }
    expect(await ended).toEqual({ exit: 0, output: "synced\n" });
    expect(questions.map(({ question }) => question)).toEqual([
      ...Array(syncs).fill(`db/${name}`),
      "Displaced",
    ]);
  },
);

/** The program syncs a WAL in two processes. */
const SYNC_WAL = ["DIR/program", "1", "DIR/data/db/000012.log"];

async function expectHeldSyncs(ended: ReturnType<typeof start>): Promise<void> {
  await asked(2);
  for (const { question, confirm } of questions) {
    expect(question).toBe("db/000012.log");
    confirm();
  }
  expect(await ended).toEqual({ exit: 0, output: "synced\n" });
}

for (const [libc, compiler] of Object.entries({ glibc: "cc", musl: "musl-gcc" })) {
  test(`the syncs of a program with ${libc} wait`, async () => {
    await compile(compiler);
    await expectHeldSyncs(start(...SYNC_WAL));
  });

  test(`with ${libc}, a sync waits after a chroot, in a process that never had /proc`, async () => {
    await compile(compiler, "jailed-program.c");
    const script = "mount -t tmpfs none /proc && exec ./program data /db/000012.log";
    const ended = startAs({}, ["sh", "-c", `cd DIR; ${script}`], ["unshare", "--mount"]);
    await asked(1);
    expect(questions.map(({ question }) => question)).toEqual(["db/000012.log"]);
    questions[0]?.confirm();
    expect(await ended).toEqual({ exit: 0, output: "synced\n" });
  });
}

test("a sync that can't reach the sidecar after a chroot says so", async () => {
  await compile("cc", "jailed-program.c");
  const script = "exec env -u METAMASTER_URL ./program data /db/000012.log 2>errors";
  void startAs({}, ["sh", "-c", `cd DIR; ${script}`]);
  const errors = join(directory, "errors");
  await until(
    "the library reports it",
    () => existsSync(errors) && readFileSync(errors, "utf8").includes("A sync waits"),
  );
});

test("the libraries that an image preloads stay", async () => {
  const { output } = await startAs({}, ["printenv", "LD_PRELOAD"], ["env", "LD_PRELOAD=libm.so.6"]);
  expect(output).toBe(`${directory}/sync-barrier.so:libm.so.6\n`);
});

/** Starts the program without privileges, in a mount namespace with an /etc of its own. */
function startWithPreloadFile(): ReturnType<typeof start> {
  const etc = join(directory, "etc");
  mkdirSync(etc);
  writeFileSync(join(etc, "ld.so.preload"), `${directory}/sync-barrier.so\n`);
  const user = `--reuid=${UNPRIVILEGED} --regid=${UNPRIVILEGED} --clear-groups`;
  const script = `mount --bind "$0" /etc && exec setpriv ${user} "$@"`;
  return startAs({}, SYNC_WAL, ["unshare", "--mount", "sh", "-c", script, etc]);
}

test("with /etc/ld.so.preload, the syncs of a program with file capabilities wait", async () => {
  await run(onPath("setcap") ?? "setcap", ["cap_net_bind_service=ep", await compile("cc")]);
  // It ignores LD_PRELOAD.
  expect(await start(...SYNC_WAL)).toEqual({ exit: 0, output: "synced\n" });
  await expectHeldSyncs(startWithPreloadFile());
});

test("a setuid program doesn't connect to a socket that its caller names", async () => {
  chmodSync(await compile("cc"), 0o4755);
  expect(await startWithPreloadFile()).toEqual({ exit: 0, output: "synced\n" });
  expect(questions).toEqual([]);
});

test("a socket with a name longer than any path doesn't crash the program", async () => {
  await compile("cc");
  const setting = `METAMASTER_SYNC=/${"x".repeat(50_000)}`;
  expect(await start("env", setting, ...SYNC_WAL)).toEqual({ exit: 0, output: "synced\n" });
});

/** What each call of calling-program.c waits for; `FILE` is its file. */
const CALLS: Readonly<Record<string, readonly string[]>> = {
  fsync: ["FILE"],
  fdatasync: ["FILE"],
  msync: ["FILE"],
  "msync-async": [],
  "msync-private": [],
  sync_file_range: [],
  syncfs: ["All"],
};

/** Shell commands that give the file data/db/journal another name, `$file`. */
const ROUTES: Readonly<Record<string, string>> = {
  "its own name": "file=data/db/journal",
  "a symbolic link": "ln -s data/db link; file=link/journal",
  "a hard link outside": "ln data/db/journal hard; file=hard",
  "a hard link that is excluded": "ln data/db/journal data/db/LOG; file=data/db/LOG",
  "a second mount": "mkdir sub; mount --bind data/db sub; file=sub/journal",
  "a mount of the file": "touch one; mount --bind data/db/journal one; file=one",
};

for (const [route, script] of Object.entries(ROUTES)) {
  const mounts = script.includes("mount");
  test(`each sync finds a replicated file through ${route}`, async () => {
    await compile("cc", "calling-program.c");
    writeFileSync(join(directory, "data/db/journal"), "");
    const calls = Object.keys(CALLS).join(" ");
    const command = ["sh", "-ec", `cd DIR; ${script}; exec ./program $file ${calls}`];
    const ended = startAs({}, command, mounts ? ["unshare", "--mount"] : []);
    const expected = Object.values(CALLS).flat();
    for (let count = 1; count <= expected.length; count++) {
      await asked(count);
      questions.at(-1)?.confirm();
    }
    expect(await ended).toEqual({ exit: 0, output: "synced\n" });
    expect(questions.map(({ question }) => question.replace("db/journal", "FILE"))).toEqual(
      expected,
    );
  });
}
