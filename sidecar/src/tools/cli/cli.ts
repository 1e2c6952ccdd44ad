import { CommanderError, type Command } from "commander";
import { CommandContext, type CliEnvironment } from "./command-context.ts";
import { Console } from "./console.ts";
import { exitCodeOf, exitCodes } from "./exit-codes.ts";
import { buildProgram } from "./program.ts";
import type { RunSignals } from "./commands/run-command.ts";

/**
 * Parses the command line, runs the command and returns its exit code. Errors are printed instead
 * of thrown. `args` does not include the program's name.
 */
export async function runCli(
  args: readonly string[],
  environment: CliEnvironment,
  signals: RunSignals,
): Promise<number> {
  let code: number = exitCodes.ok.code;
  const program = buildProgram(async (options, work) => {
    const context = new CommandContext(environment, options);
    try {
      code = await work(context);
    } catch (error) {
      context.console.error(error);
      code = exitCodeOf(error);
    }
  }, signals);
  redirectOutputAndExit(program, environment);

  try {
    await program.parseAsync([...args], { from: "user" });
  } catch (error) {
    // Commander has already printed its error. It also throws for --help and --version, with code
    // 0.
    if (error instanceof CommanderError) {
      return error.exitCode === 0 ? exitCodes.ok.code : exitCodes.usage.code;
    }
    new Console(environment.streams, { format: "text", verbose: true }).error(error);
    return exitCodes.defect.code;
  }
  return code;
}

/**
 * Makes a command and all its subcommands print to the environment's streams, and throw instead of
 * exiting the process.
 */
function redirectOutputAndExit(command: Command, environment: CliEnvironment): void {
  const { out, err } = environment.streams;
  command.exitOverride().configureOutput({ writeOut: out, writeErr: err });
  for (const each of command.commands) redirectOutputAndExit(each, environment);
}
