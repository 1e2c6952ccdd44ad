import { existsSync, lstatSync, rmSync } from "node:fs";
import { connect, createServer } from "node:net";
import { parseArgs } from "node:util";
import { DatabaseLockout } from "./database-lockout.ts";
import { NOT_IN_POD_HINT, notInPodReason } from "./pod-check.ts";
import { LinuxProcessTable } from "./process-table.ts";
import { Watchdog } from "./watchdog.ts";
import { ConnectionLimit } from "../../base/serving/connection-limit.ts";
import { excludeFault } from "../../base/glob.ts";
import { standardError } from "../../base/output.ts";
import { uptimeHundredths } from "../../base/system/uptime.ts";
import { errnoOf } from "../../base/system/node-file-errors.ts";

/**
 * The watchdog's process: `metamaster watchdog` in its own container. It imports as little as
 * possible, because its memory adds to the sidecar's.
 */

const logIntervalMs = 5000;
let loggedMs = -Infinity;

/** Writes a JSON log line to standard error. Drops it if the last one is under five seconds old. */
function logError(message: string, error: unknown): void {
  const nowMs = performance.now();
  if (nowMs - loggedMs < logIntervalMs) return;
  loggedMs = nowMs;
  const cause = error instanceof Error ? { error: error.message } : {};
  const time = new Date().toISOString();
  const line = JSON.stringify({ level: "error", time, ...cause, msg: `watchdog: ${message}` });
  standardError.write(`${line}\n`);
}

function exit(code: number): never {
  // oxlint-disable-next-line no-restricted-properties -- a process of its own
  process.exit(code);
}

/** Prints an error and what to do about it, and exits with code 2. */
function fail(what: string, toDo: string): never {
  process.stderr.write(`error: ${what}\n  what to do: ${toDo}\n`);
  exit(2);
}

/** Parses the watchdog's command line. Prints the usage and exits if it is invalid. */
function parseOptions(args: readonly string[]): {
  readonly socket?: string;
  readonly data?: string;
  readonly exclude?: readonly string[];
} {
  try {
    const { values } = parseArgs({
      args: args[0] === "watchdog" ? args.slice(1) : [...args],
      options: {
        socket: { type: "string" },
        data: { type: "string" },
        exclude: { type: "string", multiple: true },
      },
    });
    return values;
  } catch (error) {
    return fail(error instanceof Error ? error.message : String(error), usage);
  }
}

/**
 * Removes the socket that a previous run has left. Exits with an error if a process still listens
 * there, because a second watchdog would get no deadline and would kill the master.
 */
async function removeStaleSocket(path: string): Promise<void> {
  const isInUse = await new Promise<boolean>((resolve) => {
    const stream = connect(path);
    stream.once("error", (error) => resolve(errnoOf(error) === "EAGAIN"));
    stream.once("connect", () => {
      stream.destroy();
      resolve(true);
    });
  });
  if (isInUse) fail(`a process listens at ${path}.`, "Run only one watchdog in a pod.");
  // Any other file stays, and `listen` reports it.
  if (existsSync(path) && lstatSync(path).isSocket()) rmSync(path);
}

const usage =
  "metamaster watchdog --socket PATH --data DIRECTORY [--exclude GLOB ...] (metamaster watchdog --help)";
const { socket, data, exclude = [] } = parseOptions(process.argv.slice(2));
if (socket === undefined || data?.startsWith("/") !== true) {
  fail("the watchdog needs --socket, and --data with an absolute path.", usage);
}
const notInPod = notInPodReason(process.env);
if (notInPod !== undefined) fail(`the watchdog runs only in a pod: ${notInPod}.`, NOT_IN_POD_HINT);
await removeStaleSocket(socket);
// The sidecar reports an invalid pattern.
const patterns = exclude.filter((pattern) => excludeFault(pattern) === undefined);

// Use the sidecar's umask, because the master must be able to remove the lockout's directories.
if (process.getuid?.() === 0) process.umask(0o002);
const watchdog = new Watchdog({
  lockout: new DatabaseLockout(data, patterns),
  table: new LinuxProcessTable(),
  uptime: uptimeHundredths,
  logError,
  exit: () => {
    void standardError.flush().then(() => exit(0));
  },
});

// If a signal reaches every process of the pod, the watchdog must outlive the sidecar.
for (const signal of ["SIGTERM", "SIGINT", "SIGHUP"] as const) {
  process.on(signal, () => watchdog.exitWhenIdle());
}

const server = createServer((stream) => watchdog.accept(stream));
void new ConnectionLimit(server, {
  total: 64,
  priority: (each) => Number(watchdog.isSidecar(each)),
});
server.once("error", (error) =>
  fail(
    `the watchdog can't listen at ${socket}: ${error.message}`,
    "Mount a writable volume there that this container shares with the sidecar's; a path has at most 107 bytes.",
  ),
);
server.listen(socket);
