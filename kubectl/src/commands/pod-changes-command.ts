import type { CommandContext } from "../command-context.ts";
import { readerPod, runInPod } from "../member-exec.ts";
import { Observer } from "../observe.ts";

/**
 * Prints the change stream by running `metamaster changes` with these options in a member's pod,
 * preferably a standby's. Returns that command's exit code.
 */
export async function podChangesCommand(
  context: CommandContext,
  name: string | undefined,
  options: readonly string[],
): Promise<number> {
  const { clock } = context;
  const api = await context.api();
  const pod = readerPod(await new Observer(api, clock, name).observe());
  const args = ["changes", ...options, context.outputFlag];
  const code = await runInPod({ api, clock }, pod, args, (line) => context.printNote(line));
  // A code above 128 means that a signal stopped the command. Without a note, the end of the output
  // would look like the end of the changes.
  if (code > 128) {
    context.printNote(
      `The command in ${pod} was interrupted, so the output is not complete. Run it again.`,
    );
  }
  return code;
}
