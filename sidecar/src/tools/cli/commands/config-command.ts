import { explainConfig, explainText } from "../../../runtime/config/explain.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";

/** Runs `metamaster config explain`: prints each setting with its source, and then any warnings. */
export async function explainCommand(context: CommandContext): Promise<number> {
  const loaded = await context.config();
  const settings = explainConfig(loaded);
  context.console.result({ file: loaded.file, settings, warnings: loaded.warnings }, () =>
    explainText(settings),
  );
  for (const warning of loaded.warnings) context.console.note(`warning: ${warning}`);
  return exitCodes.ok.code;
}
