import { CommanderError } from "commander";
import { hasCode, MetaMasterError } from "../../sidecar/src/base/errors.ts";
import { SystemClock } from "../../sidecar/src/base/system/system-clock.ts";
import manifest from "../package.json" with { type: "json" };
import { CommandContext, type Terminal } from "./command-context.ts";
import { exitCodes } from "./exit-codes.ts";
import { Failure } from "./failure.ts";
import { supportNode20 } from "./node-20.ts";
import { buildProgram, withOptionsLast } from "./program.ts";

// The entry point of the plugin. `make build` bundles it into dist/bin/kubectl-metamaster.

supportNode20();

const COLUMNS = { min: 60, default: 100, max: 120 };

const terminal: Terminal = {
  out: (text) => {
    process.stdout.write(text);
  },
  err: (text) => {
    process.stderr.write(text);
  },
  isTerminal: process.stdout.isTTY,
  hasColour: process.stdout.isTTY && (process.env["NO_COLOR"] ?? "") === "",
  columns: () => {
    // Undefined without a terminal, and 0 in some pseudo-terminals.
    const columns = process.stdout.isTTY ? process.stdout.columns : 0;
    const { min, max } = COLUMNS;
    return columns === 0 ? COLUMNS.default : Math.min(max, Math.max(min, columns));
  },
};

let running: CommandContext | undefined;

for (const name of ["SIGINT", "SIGTERM", "SIGHUP"] as const) {
  process.on(name, () => {
    if (running?.interruption.receive(name) ?? true) exit(exitCodes.interrupted);
  });
}
// A command that is starting the master again must outlive its terminal.
process.stderr.on("error", () => undefined);
// The reader may exit first, as in `kubectl metamaster logs | head`.
process.stdout.on("error", () => exit(exitCodes.ok));

const program = buildProgram(async (options, work) => {
  const context = new CommandContext(terminal, new SystemClock(), options);
  running = context;
  try {
    process.exitCode = await work(context);
  } catch (error) {
    terminal.err(`${errorText(error)}\n`);
    process.exitCode = hasCode(error, "UsageInvalid") ? exitCodes.usage : exitCodes.failure;
    if (context.interruption.isRequested) process.exitCode = exitCodes.interrupted;
  } finally {
    context.close();
  }
}, manifest.version);

program
  .parseAsync(withOptionsLast(process.argv.slice(2)), { from: "user" })
  .catch((error: unknown) => {
    // Commander has already printed the error. It also throws for --help and --version, with code
    // 0.
    if (error instanceof CommanderError) {
      process.exitCode = error.exitCode === 0 ? exitCodes.ok : exitCodes.usage;
    } else {
      throw error;
    }
  });

/** Formats an expected error with its hint, and any other error as a bug with its stack trace. */
function errorText(error: unknown): string {
  if (!(error instanceof Failure || error instanceof MetaMasterError)) {
    const details = error instanceof Error ? (error.stack ?? error.message) : String(error);
    return `error: ${details}\n  This is a bug in MetaMaster. Please report it.`;
  }
  return [
    `error: ${error.message}`,
    ...(error.hint === undefined ? [] : [`  what to do: ${error.hint}`]),
  ].join("\n");
}

function exit(code: number): void {
  // oxlint-disable-next-line no-restricted-properties -- this is main
  process.exit(code);
}
