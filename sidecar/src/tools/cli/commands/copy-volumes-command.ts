import { resolve } from "node:path";
import type { Timer } from "../../../base/clock.ts";
import { MetaMasterError } from "../../../base/errors.ts";
import { realPath } from "../../../runtime/config/real-path.ts";
import { approximateSize } from "../../../runtime/config/units.ts";
import { checkVolumes, copyVolumes, type VolumeContent } from "../../copy/copy-volumes.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";

/** How often a line of progress is printed. */
const PROGRESS_MS = 2000;

export interface CopyVolumesOptions {
  readonly source: string;
  readonly to?: string;
  readonly check?: boolean;
  readonly onReply?: boolean;
  readonly exclude?: readonly string[];
}

/**
 * Runs `metamaster copy-volumes`, which reads no configuration. It prints a line to standard error
 * when a step begins, and every two seconds while the step lasts.
 */
export async function copyVolumesCommand(
  context: CommandContext,
  options: CopyVolumesOptions,
): Promise<number> {
  const { system, logger, signal, console } = context;
  const from = realPath(resolve(options.source));
  const to = options.to === undefined ? undefined : realPath(resolve(options.to));

  let timer: Timer | undefined;
  const onStep = (describe: () => string): void => {
    timer?.cancel();
    console.note(describe());
    timer = system.clock.after(PROGRESS_MS, () => onStep(describe));
  };
  const deps = { system, logger, onStep };

  try {
    if (options.check === true) {
      const content = await checkVolumes(
        deps,
        { from, to, exclude: options.exclude ?? [], holdsReplies: options.onReply === true },
        signal,
      );
      console.result(content, () => `Found ${contentText(content)}`);
    } else if (to === undefined) {
      throw new MetaMasterError("UsageInvalid", "The option --to is missing.", {
        hint: "Give --to the root of the new volume, or add --check to only check the old data.",
      });
    } else {
      const content = await copyVolumes(deps, from, to, signal);
      console.result(content, () => `Copied ${contentText(content)}`);
    }
    return exitCodes.ok.code;
  } finally {
    timer?.cancel();
  }
}

function contentText({ bytes, files, databases }: VolumeContent): string {
  return `${approximateSize(bytes)} in ${files} files, with these databases: ${databases.join(", ")}`;
}
