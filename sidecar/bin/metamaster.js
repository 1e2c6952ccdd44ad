#!/usr/bin/env node
/** Starts the built command line. An old Node.js must be able to parse this file. */
import { accessSync, constants, existsSync, readdirSync, readlinkSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { setFlagsFromString } from "node:v8";

// Keep V8's young generation at its initial size. It could grow to 128 MiB, but the sidecar shares
// the pod's memory with the master. This flag must be set before the modules are loaded, because
// loading them makes the generation grow.
setFlagsFromString("--semi-space-growth-factor=1");

/**
 * The V8 flags of a member. V8 accepts them only at startup, so `restartMember` applies them.
 *
 * Under load, a young generation of 1 MiB is too small: the objects of a request are still in use
 * at the next collection, and fill the old generation, which can grow to a multiple of what is in
 * use. At 4,000 barriers per second, the flags save 70 MB and a quarter of the CPU time.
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

/** The oldest supported Node.js, which is the first with zstd and `process.execve`. */
const NEEDED = [22, 15];
const main = new URL("../../dist/sidecar/app/main.js", import.meta.url);
/** The watchdog's own entry point. Loading the whole command line would double its memory. */
const watchdog = new URL("../../dist/sidecar/app/watchdog-main.js", import.meta.url);

/** Returns whether MetaMaster can run on this version of Node.js, such as "22.15.0". */
function newEnough(version) {
  const [major = 0, minor = 0] = version.split(".").map(Number);
  // The 23 series got zstd and `process.execve` only in 23.11.
  if (major === 23) return minor >= 11;
  return major > NEEDED[0] || (major === NEEDED[0] && minor >= NEEDED[1]);
}

/** Prints the message to standard error, and exits with code 2. */
function fail(message) {
  process.stderr.write(`metamaster: ${message}\n`);
  // oxlint-disable-next-line no-restricted-properties -- this is the entry point
  process.exit(2);
}

/**
 * Replaces this process (execve) with the same command plus `MEMBER_FLAGS`. Never returns.
 *
 * With `isInit`, the process becomes init.sh, which starts the member as its child. Process 1 of a
 * container must reap orphaned processes, and Node does not do that.
 */
function restartMember(isInit) {
  const { env, execPath, execArgv, argv } = process;
  const init = isInit ? ["/bin/sh", fileURLToPath(new URL("init.sh", import.meta.url))] : [];
  const self = fileURLToPath(import.meta.url);
  const program = [...init, execPath, ...MEMBER_FLAGS, ...execArgv, self, ...argv.slice(2)];
  process.execve(program[0], program, env);
}

/**
 * Returns whether this process has inherited an open file other than the standard streams, such as
 * a lock of its caller. `restartMember` would close that file.
 */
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

/** Returns whether /bin/sh can be executed. If it can't, `process.execve` would abort Node. */
function hasShell() {
  try {
    accessSync("/bin/sh", constants.X_OK);
    return true;
  } catch {
    return false;
  }
}

if (!newEnough(process.versions.node)) {
  const own = fileURLToPath(new URL("../../node_modules/.bin", import.meta.url));
  const orOwn = existsSync(`${own}/node`) ? `, or run: export PATH=${own}:$PATH` : ".";
  fail(
    `needs Node.js ${NEEDED.join(".")} or later, but ${process.execPath} is ${process.versions.node}. Install a newer version${orOwn}`,
  );
}
if (!existsSync(main)) fail("not built yet: run `make build` in the repository.");

// Without a shell, `run` starts no master and reports why, so there are no orphans to reap.
const isInit = process.pid === 1 && command === "run" && hasShell();
const hasFlags = MEMBER_FLAGS.every((flag) => process.execArgv.includes(flag));
const mayRestart = isMember && process.platform === "linux";
if (isInit || (!hasFlags && mayRestart && !hasInheritedFiles())) restartMember(isInit);

const isWatchdog = command === "watchdog" && !process.argv.includes("--help");
await import(isWatchdog ? watchdog.href : main.href);
