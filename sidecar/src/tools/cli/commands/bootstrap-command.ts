import { hasCode, MetaMasterError } from "../../../base/errors.ts";
import { Problems } from "../../../base/problems.ts";
import { LocalFolders } from "../../../replica/disk/files/local-folders.ts";
import { hasContent } from "../../../replica/restore/clone.ts";
import { connectBucket, storesOf } from "../../../runtime/app/connect-bucket.ts";
import { clusterExists } from "../../../runtime/app/founding.ts";
import { layerConfigOf } from "../../../runtime/app/layer-config.ts";
import { lockDirectory } from "../../../runtime/app/lock-directory.ts";
import { backupSettings } from "../../../runtime/app/open-backups.ts";
import type { LoadedConfig } from "../../../runtime/config/load-config.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";

export interface BootstrapOptions {
  readonly backup?: string;
}

/** Does once what the first pod of a resource with `bootstrap.from` does at its start. */
export async function bootstrapCommand(
  context: CommandContext,
  options: BootstrapOptions,
): Promise<number> {
  const config = withSource((await context.config()).config, options);
  const { system, logger, signal } = context;
  const { cluster, dataDirectory } = config;
  const folders = new LocalFolders(dataDirectory);
  const lock = await lockDirectory({ system, logger, folders, waitsForOthers: false }, signal);
  const deps = { system, logger, problems: new Problems({ ...system, logger }) };
  const progress = context.progress();
  try {
    const layers = layerConfigOf({ config }, "bootstrap");
    const wiring = {
      ...deps,
      ...storesOf(config, deps),
      config: layers,
      progress,
      lease: undefined,
    };
    const { history, isCopy } = await connectBucket(wiring, signal);
    const { url } = config.bucket;
    try {
      if (!isCopy || (await hasContent(history.reader, history.snapshots, signal)))
        throw clusterExists(url, history.cluster);
    } finally {
      await history.store.once.close();
    }
    progress.end();
    const source = layers.bootstrapFrom?.url;
    context.console.result({ cluster, url, source, dataDirectory }, () =>
      [
        `founded the cluster ${cluster} in ${url}, and restored ${source} to ${dataDirectory}`,
        "Next: start `metamaster run` on this machine, and on the others with empty data directories.",
      ].join("\n"),
    );
    return exitCodes.ok.code;
  } catch (error) {
    // Its remedy promises a retry, which only a pod makes.
    throw hasCode(error, "BootstrapSourceUnusable") ? error.cause : error;
  } finally {
    progress.end();
    await lock.release();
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
