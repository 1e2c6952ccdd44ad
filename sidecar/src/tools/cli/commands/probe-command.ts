import { BucketUnsafe, probeBucket, type ProbeReport } from "../../../bucket/probe.ts";
import { openStore } from "../../../runtime/app/store.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";

/**
 * Runs `metamaster probe`: writes test objects to check that the bucket is safe to use, and prints
 * the result of each step. If it is not safe, throws `BucketUnsafe` after printing.
 */
export async function probeCommand(context: CommandContext): Promise<number> {
  const { config } = await context.config();
  const store = await openStore(config, context.system, context.logger);
  try {
    const report = await probeBucket(
      store.once,
      { ...context.system, onRetry: store.onRetry },
      context.signal,
    );
    context.console.result(report, () => reportText(report));
    return exitCodes.ok.code;
  } catch (error) {
    if (error instanceof BucketUnsafe) {
      const { report } = error;
      context.console.result(report, () => reportText(report));
    }
    throw error;
  } finally {
    await store.once.close();
  }
}

/**
 * Formats a line for each step of the probe, and a last one that says whether the bucket is safe.
 */
function reportText({ url, safe, steps }: ProbeReport): string {
  const lines = steps.map(({ name, ok, saw, durationMs }) => {
    const outcome = ok ? "ok  " : "FAIL";
    return `${outcome} ${name}: ${saw} (${Math.round(durationMs)} ms)`;
  });
  return [...lines, safe ? `${url} is safe to use` : `${url} is NOT safe to use`].join("\n");
}
