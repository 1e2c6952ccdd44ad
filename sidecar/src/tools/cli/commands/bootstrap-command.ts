import { GOING_BACK_WARNING } from "../../../../../api/src/going-back.ts";
import { hasCode, MetaMasterError } from "../../../base/errors.ts";
import { bootstrapCluster } from "../../../runtime/app/connect-bucket.ts";
import { backupSettings } from "../../../runtime/app/open-backups.ts";
import type { LoadedConfig } from "../../../runtime/config/load-config.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";

export interface BootstrapOptions {
  readonly backup?: string;
}

export async function bootstrapCommand(
  context: CommandContext,
  options: BootstrapOptions,
): Promise<number> {
  const config = withSource((await context.config()).config, options);
  const { cluster, dataDirectory } = config;
  const { url } = config.bucket;
  context.logger.warn({}, GOING_BACK_WARNING);
  const progress = context.progress();
  try {
    const { system, logger, signal } = context;
    const request = { config, isChosen: options.backup !== undefined };
    const { slot, time } = await bootstrapCluster(request, { system, logger, progress }, signal);
    progress.end();
    const source = config.bootstrap.from?.url ?? config.backup?.bucket.url;
    context.console.result({ cluster, url, source, slot, time, dataDirectory }, () =>
      [
        `founded the cluster ${cluster} in ${url}`,
        `restored ${time === undefined ? "" : `the backup of ${time}, `}slot ${slot} of ${source}, to ${dataDirectory}`,
        "Next: start `metamaster run` on this machine. Members without data then join by themselves.",
      ].join("\n"),
    );
    return exitCodes.ok.code;
  } catch (error) {
    // Its remedy promises a retry, which only a pod makes.
    throw hasCode(error, "BootstrapSourceUnusable") ? error.cause : error;
  } finally {
    progress.end();
  }
}

/** `--backup` ignores `bootstrap.from`, which may be left over from the cluster's first start. */
function withSource(
  config: LoadedConfig["config"],
  { backup }: BootstrapOptions,
): LoadedConfig["config"] {
  if (backup !== undefined) backupSettings(config);
  const from = backup === undefined ? config.bootstrap.from : { backup };
  if (from !== undefined)
    return { ...config, bootstrap: { from: { ...from, member: config.member } } };
  throw new MetaMasterError("UsageInvalid", "`metamaster bootstrap` needs a source.", {
    hint: "Add `--backup latest`, or set `bootstrap.from.url` to another cluster's prefix.",
  });
}
