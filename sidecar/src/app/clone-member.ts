import { hasCode } from "../base/errors.ts";
import type { Logger } from "../base/logger.ts";
import type { Progress } from "../replica/disk/progress.ts";
import { clone } from "../replica/restore/clone.ts";
import type { LoadedConfig } from "../config/load-config.ts";
import { openHistory, replicaDeps, type History } from "./open-history.ts";
import { layoutOf } from "./layer-config.ts";
import type { System } from "./system.ts";

export interface CloneMemberDeps {
  readonly config: LoadedConfig["config"];
  readonly system: System;
  readonly logger: Logger;
  readonly progress: Progress;
}

/** The source's `cluster.json` says whether its log has a store of its own. */
async function openSource(
  url: string,
  { config, system, logger }: CloneMemberDeps,
  signal: AbortSignal,
): Promise<History> {
  const openWith = async (log: (typeof config.bucket)["log"]): Promise<History> => {
    const bucket = { ...config.bucket, url, log };
    return await openHistory({ ...config, bucket }, system, logger, signal);
  };
  try {
    return await openWith(undefined);
  } catch (error) {
    const logUrl = hasCode(error, "LogStoreMismatch") ? error.details["expected"] : undefined;
    if (typeof logUrl !== "string") throw error;
    return await openWith({ ...config.bucket.log, url: logUrl });
  }
}

/** Copies the cluster of `bootstrapFrom`, if this cluster starts with a copy. */
export async function cloneMember(
  deps: CloneMemberDeps,
  own: History,
  signal: AbortSignal,
): Promise<void> {
  const { config, logger } = deps;
  await clone(
    {
      member: config.member,
      logger,
      replica: replicaDeps(own, layoutOf(config), deps),
      snapshots: own.snapshots,
      source: config.bootstrapFrom,
      openSource: async ({ url }, layout, openSignal) => {
        const history = await openSource(url, deps, openSignal);
        return {
          replica: replicaDeps(history, layout, deps),
          snapshots: history.snapshots,
          close: () => history.store.single.close(),
        };
      },
    },
    signal,
  );
}
