/**
 * The entry point of `metamaster`. It connects the command line to the process's signals, streams
 * and exit code.
 */
import { constants, getPriority, setPriority } from "node:os";
import { openSystem } from "../../runtime/app/system.ts";
import { ATTACHED, watchAttached } from "./attached.ts";
import { runCli } from "./cli.ts";
import { MetaMasterError } from "../../base/errors.ts";
import { freeContainerBytes } from "../../base/system/container-memory.ts";
import { errnoOf } from "../../base/system/node-file-errors.ts";
import { SystemClock } from "../../base/system/system-clock.ts";
import { errorText } from "./console.ts";
import { exitCodeOf, exitCodes } from "./exit-codes.ts";
import type { RunSignals } from "./commands/run-command.ts";

/** How long a command may take to finish after a signal. */
const INTERRUPT_MS = 10_000;

const STOP_SIGNALS = ["SIGTERM", "SIGINT", "SIGHUP"] as const;

const interrupted = new AbortController();
let stopListener: ((name: string) => void) | undefined;
let defectListener: ((error: unknown) => void) | undefined;

for (const name of STOP_SIGNALS) {
  process.on(name, () => {
    if (stopListener !== undefined) stopListener(name);
    else if (interrupted.signal.aborted) exit(exitCodes.interrupted.code);
    else interrupt(name);
  });
}
// The reader may exit first, as in `metamaster log list | head`.
for (const stream of [process.stdout, process.stderr]) stream.on("error", () => undefined);

/** Passes an uncaught error to the command's listener. Without one, prints the error and exits. */
function onDefect(error: unknown): void {
  if (defectListener !== undefined) {
    defectListener(error);
    return;
  }
  const details = error instanceof Error ? (error.stack ?? error.message) : String(error);
  process.stderr.write(`metamaster: unexpected error: ${details}\n`);
  exit(exitCodes.defect.code);
}
process.on("uncaughtException", onDefect);
process.on("unhandledRejection", onDefect);

/** Aborts the command, and exits if that takes too long, for example because a disk hangs. */
function interrupt(name: string): void {
  interrupted.abort(new MetaMasterError("Interrupted", `Interrupted by ${name}.`));
  void exitLater(name);
}

/** Waits for `INTERRUPT_MS`, reports that the signal `name` didn't stop the command, and exits. */
async function exitLater(name: string): Promise<void> {
  await new SystemClock().sleep(INTERRUPT_MS);
  process.stderr.write(
    `metamaster: the command did not exit within ${INTERRUPT_MS / 1000} s after ${name}.\n`,
  );
  exit(exitCodes.interrupted.code);
}

function exit(code: number): void {
  // oxlint-disable-next-line no-restricted-properties -- this is main
  process.exit(code);
}

/**
 * Writes to standard output, and resolves once the text is written. Returns false if the reader is
 * gone, and throws `OutputFailed` for any other failure.
 */
function write(text: string | Buffer): Promise<boolean> {
  return new Promise((resolve, reject) => {
    process.stdout.write(text, (error) => {
      if (error === undefined || error === null) resolve(true);
      else if (["EPIPE", "ECONNRESET"].includes(errnoOf(error) ?? "")) resolve(false);
      else reject(new MetaMasterError("OutputFailed", `Can't write the output: ${error.message}`));
    });
  });
}

const signals: RunSignals = {
  onStop: (listener) => {
    stopListener = listener;
  },
  onDefect: (listener) => {
    defectListener = listener;
  },
  exit,
};

const args = process.argv.slice(2);
if (args[0] === ATTACHED) {
  args.shift();
  // Lower the CPU priority, so that the member in the same container comes first.
  setPriority(Math.max(getPriority(), constants.priority.PRIORITY_BELOW_NORMAL));
  watchAttached(args[0], {
    clock: new SystemClock(),
    input: process.stdin,
    freeBytes: freeContainerBytes,
    end: (error) => {
      process.stderr.write(`${errorText(error, false)}\n`);
      exit(exitCodeOf(error));
    },
  });
}

const code = await runCli(
  args,
  {
    streams: {
      out: (text) => {
        process.stdout.write(text);
      },
      write,
      err: (text) => {
        process.stderr.write(text);
      },
      isTerminal: process.stderr.isTTY,
      onEnter: (listener) => {
        process.stdin.once("data", listener);
      },
    },
    environment: process.env,
    system: openSystem(),
    signal: interrupted.signal,
  },
  signals,
);
// Exit explicitly, because an open socket to a store that doesn't answer would keep the process
// alive.
exit(code);
