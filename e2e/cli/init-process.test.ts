import { execFile, spawn, type ChildProcess } from "node:child_process";
import { closeSync, existsSync, mkdtempSync, openSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { afterEach, beforeEach, describe, expect, jest, test } from "@jest/globals";
import { MemberProcess, METAMASTER } from "./member-process.ts";
import { until } from "../tools/wait.ts";

jest.setTimeout(120_000);

const INIT = new URL("../../sidecar/bin/init.sh", import.meta.url).pathname;
const run = promisify(execFile);

let root: string;
let children: ChildProcess[];

beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), "metamaster-e2e-init-"));
  children = [];
});

afterEach(async () => {
  for (const child of children) {
    const ended = endOf(child);
    child.kill("SIGKILL");
    await ended;
  }
  rmSync(root, { recursive: true, force: true });
});

function endOf(
  child: ChildProcess,
): Promise<{ readonly code: number | null; readonly signal: string | null }> {
  if (child.exitCode !== null || child.signalCode !== null) {
    return Promise.resolve({ code: child.exitCode, signal: child.signalCode });
  }
  return new Promise((resolve) => child.once("close", (code, signal) => resolve({ code, signal })));
}

/** Its output is appended to the file `log` in `root`. */
function start(command: string, ...args: string[]): ChildProcess {
  const log = openSync(join(root, "log"), "a");
  const child = spawn(command, args, { stdio: ["ignore", log, log], cwd: root });
  closeSync(log);
  children.push(child);
  return child;
}

function output(): string {
  return existsSync(join(root, "log")) ? readFileSync(join(root, "log"), "utf8") : "";
}

async function untilPrinted(text: string): Promise<void> {
  await until(`"${text}" is printed`, () => output().includes(text), { details: output });
}

/** The arguments of unshare(1) that run a command as process 1; undefined if that isn't allowed. */
async function unshareArguments(): Promise<readonly string[] | undefined> {
  for (const more of [[], ["--user", "--map-root-user"]]) {
    const args = [...more, "--pid", "--fork", "--mount-proc", "--kill-child"];
    try {
      await run("unshare", [...args, "true"]);
      return args;
    } catch {
      // The next attempt needs fewer privileges.
    }
  }
  return undefined;
}

const unshareArgs = await unshareArguments();
const testAsProcess1 = unshareArgs === undefined ? test.skip : test;
if (unshareArgs === undefined) {
  process.stderr.write("SKIPPED: unshare(1) may not create a process namespace\n");
}

/** Creates orphan processes and prints a line when none is left, not even as a zombie. */
const ORPHANING = `
trap 'exit 3' TERM
orphans=$(for i in 1 2 3 4 5; do /bin/sh -c 'sleep 0.1 > /dev/null & echo $!'; done)
echo "master runs"
for pid in $orphans; do while [ -e /proc/$pid ]; do sleep 0.05; done; done
echo "no zombie left"
while :; do sleep 0.05; done
`;

testAsProcess1("`metamaster run` as process 1 reaps the orphans of the master", async () => {
  const member = new MemberProcess({ name: "alpha", root });
  const command = [
    process.execPath,
    METAMASTER,
    "run",
    "--config",
    member.config,
    "--",
    "/bin/sh",
    "-c",
    ORPHANING,
  ];
  const outer = start("unshare", ...(unshareArgs ?? []), ...command);
  await untilPrinted("no zombie left");
  const [inner] = readFileSync(`/proc/${outer.pid}/task/${outer.pid}/children`, "latin1").split(
    " ",
  );
  process.kill(Number(inner), "SIGTERM");
  expect(await endOf(outer)).toEqual({ code: 3, signal: null });
});

/** Makes /bin/sh unusable. It needs a mount namespace of its own. */
const HIDE_SHELL = 'mount --bind /dev/null "$(readlink -f /bin/sh)"';

testAsProcess1.each([
  ["process 1", `${HIDE_SHELL} && exec "$@"`],
  ["another process", `${HIDE_SHELL} && "$@"; exit`],
])("without a shell, `metamaster run` as %s exits with one error", async (_name, script) => {
  const member = new MemberProcess({ name: "alpha", root });
  const command = [process.execPath, METAMASTER, "run", "--config", member.config, "--", "true"];
  const outer = start("unshare", ...(unshareArgs ?? []), "/bin/sh", "-c", script, "sh", ...command);
  expect(await endOf(outer)).toEqual({ code: 1, signal: null });
  expect(output().match(/needs \/bin\/sh/g)).toHaveLength(1);
  expect(output()).not.toMatch(/stack trace|^ +at /m);
});

const SIGNALLED = `
for (const name of ["TERM", "INT", "HUP"]) process.on("SIG" + name, () => {
  console.log("got " + name);
  if (name === "HUP") process.exit(5);
});
setInterval(() => {}, 1000);
console.log("ready");
`;

const shells = ["/bin/dash", "/bin/bash", "/bin/busybox"].filter((shell) => existsSync(shell));

describe.each(shells)("init.sh in %s", (shell) => {
  const init = shell.endsWith("busybox") ? [shell, "sh", INIT] : [shell, INIT];
  const [program = "", ...args] = init;

  test.each([
    ["exit 0", 0],
    ["exit 7", 7],
    ["exit 127", 127],
    ["kill -s KILL $$", 137],
  ])("exits like its command: %s", async (script, code) => {
    expect(await endOf(start(program, ...args, "/bin/sh", "-c", script))).toEqual({
      code,
      signal: null,
    });
  });

  test("forwards every signal and runs until its command ends", async () => {
    const child = start(program, ...args, process.execPath, "-e", SIGNALLED);
    await untilPrinted("ready");
    for (const name of ["TERM", "INT", "TERM"] as const) {
      const before = output().split(`got ${name}`).length;
      child.kill(`SIG${name}`);
      await until(`${name} is forwarded`, () => output().split(`got ${name}`).length > before, {
        details: output,
      });
    }
    expect(child.exitCode).toBeNull();
    child.kill("SIGHUP");
    expect(await endOf(child)).toEqual({ code: 5, signal: null });
  });
});
