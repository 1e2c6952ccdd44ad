#!/usr/bin/env node
/** Starts the built command line. An old Node.js must be able to parse this file. */
import { existsSync, readdirSync, readlinkSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { setFlagsFromString } from "node:v8";

// V8's young generation can grow to 128 MiB, but the sidecar shares the pod's memory with the master.
// So it keeps its first size. This must be set before the modules are loaded, because loading them
// makes it grow.
setFlagsFromString("--semi-space-growth-factor=1");

/**
 * V8 takes these only when it starts. Under load, a young generation of 1 MiB is too small: the
 * objects of a request are still in use at the next collection, and fill the old generation, which
 * can grow to a multiple of what is in use. With 4,000 barriers per second, the flags save 70 MB
 * and a fourth of the processor time.
 */
const MEMBER_FLAGS = [
  "--min-semi-space-size=2",
  "--max-semi-space-size=2",
  "--heap-growing-percent=50",
];
const [, , command] = process.argv;
const isMember = command === "run" || command === "sidecar";

// By default Node opens its debugger on this signal, and a local process could run code through it.
process.on("SIGUSR1", () => undefined);

/** The first version with zstd and `process.execve`. */
const NEEDED = [22, 15];
const main = new URL("../../dist/sidecar/app/main.js", import.meta.url);
/** Started without the command line, which would double its memory. */
const watchdog = new URL("../../dist/sidecar/app/watchdog-main.js", import.meta.url);

function newEnough(version) {
  const [major = 0, minor = 0] = version.split(".").map(Number);
  // Node.js 23 got both later than 22.
  if (major === 23) return minor >= 11;
  return major > NEEDED[0] || (major === NEEDED[0] && minor >= NEEDED[1]);
}

function fail(message) {
  process.stderr.write(`metamaster: ${message}\n`);
  // oxlint-disable-next-line no-restricted-properties -- this is the entry point
  process.exit(2);
}

/**
 * Starts a member again in this process, with its flags. Process 1 of a container must also reap
 * orphaned processes, and Node does not. So it becomes init.sh, which starts the member as its
 * child.
 */
function restartMember(isInit) {
  const { env, execPath, execArgv, argv } = process;
  const init = isInit ? ["/bin/sh", fileURLToPath(new URL("init.sh", import.meta.url))] : [];
  const self = fileURLToPath(import.meta.url);
  const program = [...init, execPath, ...MEMBER_FLAGS, ...execArgv, self, ...argv.slice(2)];
  process.execve(program[0], program, env);
}

/** A new start closes all files that this process has inherited, such as a lock of the caller. */
function hasInheritedFiles() {
  return readdirSync("/proc/self/fd").some((descriptor) => {
    try {
      const path = readlinkSync(`/proc/self/fd/${descriptor}`);
      return Number(descriptor) > 2 && /^\/(?!dev\/|proc\/)/.test(path);
    } catch {
      return false;
    }
  });
}

if (!newEnough(process.versions.node)) {
  const own = fileURLToPath(new URL("../../node_modules/.bin", import.meta.url));
  const orOwn = existsSync(`${own}/node`) ? `, or run: export PATH=${own}:$PATH` : ".";
  fail(
    `needs Node.js ${NEEDED.join(".")} or later, but ${process.execPath} is ${process.versions.node}. Install a newer version${orOwn}`,
  );
}
if (!existsSync(main)) fail("not built yet: run `make build` in the repository.");

const isInit = process.pid === 1 && command === "run";
const hasFlags = MEMBER_FLAGS.every((flag) => process.execArgv.includes(flag));
const mayRestart = isMember && process.platform === "linux";
if (isInit || (!hasFlags && mayRestart && !hasInheritedFiles())) restartMember(isInit);

const isWatchdog = command === "watchdog" && !process.argv.includes("--help");
await import(isWatchdog ? watchdog.href : main.href);
