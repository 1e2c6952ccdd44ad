import { checkFoundable } from "../../../runtime/app/founding.ts";
import { checkLeaseAccess } from "../../../runtime/app/kubernetes.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";

/** How long the first request to a store is retried. A person is waiting for the result. */
const RETRY_MS = 15_000;

/**
 * Runs `metamaster preflight`: checks that a member with this configuration could initialize its
 * cluster. It doesn't touch the data directory, and leaves nothing in the bucket.
 */
export async function preflightCommand(context: CommandContext): Promise<number> {
  const { config } = await context.config();
  const { cluster, bucket } = config;
  if (config.election.type === "Lease") {
    await checkLeaseAccess(config, context.system, context.signal);
  }
  await checkFoundable(config, context.system, context.logger, context.signal, RETRY_MS);
  context.console.result(
    { cluster, url: bucket.url },
    () => `The cluster ${cluster} can be initialized in ${bucket.url}.`,
  );
  return exitCodes.ok.code;
}
