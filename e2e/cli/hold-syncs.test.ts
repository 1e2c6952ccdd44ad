import { execFile, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import {
  chmodSync,
  copyFileSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { promisify } from "node:util";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { silent } from "../../sidecar/src/base/testing/silent-logger.ts";
import { LibraryServer } from "../../sidecar/src/durability/library-server.ts";
import { pathOfOpenFile } from "../../sidecar/src/durability/open-file.ts";
import { onPath } from "../tools/apt.ts";
import { until } from "../tools/wait.ts";

const UNPRIVILEGED = 65534;
const isRoot = process.getuid?.() === 0;

let directory: string;
let stop: AbortController;
let running: Promise<void>;
/** The program's processes. */
let group = 0;
/** What the program asks, and how to let it continue. */
let questions: { readonly question: string; readonly confirm: () => void }[];

const run = promisify(execFile);

/** Builds `DIR/program`, and returns its path. */
async function compile(compiler: string, ...flags: string[]): Promise<string> {
  const program = join(directory, "program");
  await run(compiler, [...flags, "-pthread", "-o", program, resolve("e2e/cli/syncing-program.c")]);
  return program;
}

beforeEach(async () => {
  directory = mkdtempSync(join(tmpdir(), "mm-syncs-"));
  mkdirSync(join(directory, "db"));
  for (const path of [directory, join(directory, "db")]) chmodSync(path, 0o777);
  for (const name of ["hold", "sync-barrier.so"])
    copyFileSync(resolve("dist/sidecar/app", name), join(directory, name));
  await compile("cc", "-static");
  questions = [];
  group = 0;
  stop = new AbortController();
  const server = new LibraryServer(join(directory, "sync.sock"), {
    logger: silent,
    answer: (question) =>
      new Promise((answer) => void questions.push({ question, confirm: () => answer("Continue") })),
  });
  await server.listen();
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

/** Starts `hold syncs`, without the privileges that root has. `DIR`: the test's directory. */
const start = (...command: string[]) =>
  startAs(isRoot ? { uid: UNPRIVILEGED, gid: UNPRIVILEGED } : {}, command);

function startAs(
  user: { readonly uid?: number; readonly gid?: number },
  command: string[],
  launcher: readonly string[] = [],
) {
  const args = command.map((each) => each.replaceAll("DIR", directory));
  const [program = "", ...rest] = [...launcher, join(directory, "hold"), "syncs", ...args];
  const child = spawn(program, rest, {
    env: { METAMASTER_SYNC: [join(directory, "sync.sock"), join(directory, "db")].join("\n") },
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

/** PIDs of the processes that hold the program's syncs, the oldest first. */
function holders(): number[] {
  return readdirSync("/proc")
    .filter((name) => /^\d+$/.test(name) && commandOf(name).startsWith(join(directory, "hold")))
    .map(Number);
}

function commandOf(pid: string): string {
  try {
    return readFileSync(`/proc/${pid}/cmdline`, "utf8");
  } catch {
    // It has ended.
    return "";
  }
}

test("all syncs of a static program wait, in each thread and process, and never fail", async () => {
  const ended = start("DIR/program", "50", "DIR/db/LOG", "DIR/000012.log", "DIR/db/000012.log");
  await asked(100);
  expect(new Set(questions.map(({ question }) => question))).toEqual(
    new Set([join(directory, "db/000012.log")]),
  );
  for (let i = 0; i < 200; i++) signalGroup("SIGUSR1");
  for (const { confirm } of questions) confirm();
  expect(await ended).toEqual({ exit: 0, output: "synced\n" });
  expect(questions).toHaveLength(100);
  await until("the processes that held the syncs end", () => holders().length === 0);
});

test("a sync waits also if only the sidecar can find out its file", async () => {
  const ended = start("DIR/program", "hidden", "DIR/db/000012.log");
  await asked(1);
  const question = questions[0]?.question ?? "";
  expect(question).toMatch(/^\?\d+\/\d+$/);
  const database = join(directory, "db");
  expect(await pathOfOpenFile(question.slice(1), [database])).toBe(
    isRoot ? join(database, "000012.log") : undefined,
  );
  questions[0]?.confirm();
  expect(await ended).toEqual({ exit: 0, output: "synced\n" });
});

/** The program could answer its own syncs. */
function hasListener(): boolean {
  const files = `/proc/${group}/fd`;
  return readdirSync(files).some((file) => readlinkSync(join(files, file)).includes("seccomp"));
}

test("root's program can't answer syncs, because it may start others with fewer rights", async () => {
  void start("DIR/program", "1", "DIR/db/000012.log");
  await asked(2);
  expect(hasListener()).toBe(true);
  if (!isRoot) return;
  signalGroup("SIGKILL");
  void startAs({}, ["DIR/program", "1", "DIR/db/000012.log"]);
  await asked(4);
  expect(hasListener()).toBe(false);
});

test("the program is killed if nothing answers its syncs any more", async () => {
  const ended = start("DIR/program", "hidden", "DIR/db/000012.log");
  await asked(1);
  process.kill(holders().at(-1) ?? 0, "SIGKILL");
  expect(await ended).toEqual({ exit: "SIGKILL", output: "" });
});

test("root's program is killed, too, if it has changed its user and root may kill only its own", async () => {
  if (!isRoot) return;
  const withoutKill = ["setpriv", "--bounding-set=-kill", "--inh-caps=-all"];
  const ended = startAs({}, ["DIR/program", "demoted", "DIR/db/000012.log"], withoutKill);
  await asked(1);
  process.kill(holders().at(-1) ?? 0, "SIGKILL");
  expect(await ended).toEqual({ exit: "SIGKILL", output: "" });
});

test("if the kernel refuses, the program starts and the sidecar learns why", async () => {
  // The outer `hold` is a static program, too. The kernel allows only one listener.
  const ended = start("DIR/hold", "syncs", "DIR/program", "1", "DIR/db/000012.log");
  await asked(1);
  expect(questions[0]?.question).toBe("!Device or resource busy");
  questions[0]?.confirm();
  await asked(3);
  for (const { confirm } of questions) confirm();
  expect(await ended).toEqual({ exit: 0, output: "synced\n" });
});

/** The program syncs a WAL in two processes. */
const SYNC_WAL = ["DIR/program", "1", "DIR/db/000012.log"];

async function expectHeldSyncs(ended: ReturnType<typeof start>): Promise<void> {
  await asked(2);
  for (const { question, confirm } of questions) {
    expect(question).toBe(join(directory, "db/000012.log"));
    confirm();
  }
  expect(await ended).toEqual({ exit: 0, output: "synced\n" });
}

/** CI skips nothing. */
const testIf = (canRun: boolean): typeof test.skip =>
  canRun || process.env["CI"] === "true" ? test : test.skip;
const testWithMounts = testIf(
  onPath("setcap") !== undefined && spawnSync("unshare", ["--mount", "true"]).status === 0,
);

for (const [libc, compiler] of Object.entries({ glibc: "cc", musl: "musl-gcc" })) {
  testIf(onPath(compiler) !== undefined)(`the syncs of a program with ${libc} wait`, async () => {
    await compile(compiler);
    await expectHeldSyncs(start(...SYNC_WAL));
  });
}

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

testWithMounts(
  "with /etc/ld.so.preload, the syncs of a program with file capabilities wait",
  async () => {
    await run(onPath("setcap") ?? "setcap", ["cap_net_bind_service=ep", await compile("cc")]);
    // It ignores LD_PRELOAD.
    expect(await start(...SYNC_WAL)).toEqual({ exit: 0, output: "synced\n" });
    await expectHeldSyncs(startWithPreloadFile());
  },
);

testWithMounts("a setuid program doesn't connect to a socket that its caller names", async () => {
  chmodSync(await compile("cc"), 0o4755);
  expect(await startWithPreloadFile()).toEqual({ exit: 0, output: "synced\n" });
  expect(questions).toEqual([]);
});

test("a directory with a name longer than any path doesn't crash the program", async () => {
  await compile("cc");
  const setting = `METAMASTER_SYNC=DIR/sync.sock\n/${"x".repeat(50_000)}`;
  expect(await start("env", setting, ...SYNC_WAL)).toEqual({ exit: 0, output: "synced\n" });
});
