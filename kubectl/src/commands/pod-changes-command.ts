import type { CommandContext } from "../command-context.ts";
import { readerPod, runInPod } from "../member-exec.ts";
import { Observer } from "../observe.ts";

/** Runs `metamaster changes` with these options in a member's pod. */
export async function podChangesCommand(
  context: CommandContext,
  name: string | undefined,
  options: readonly string[],
): Promise<number> {
  const { clock } = context;
  const api = await context.api();
  const pod = readerPod(await new Observer(api, clock, name).observe());
  const args = ["changes", ...options, `--output=${context.isJson ? "json" : "text"}`];
  const code = await runInPod({ api, clock }, pod, args, (line) => context.note(line));
  // Otherwise the end of the output would look like the end of the changes.
  if (code > 128)
    context.note(`The command in ${pod} was ended, so the output is not complete. Run it again.`);
  return code;
}
