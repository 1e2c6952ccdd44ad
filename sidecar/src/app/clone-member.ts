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

/** Copies the cluster of `bootstrapFrom`, if this cluster starts with a copy. */
export async function cloneMember(
  deps: CloneMemberDeps,
  own: History,
  signal: AbortSignal,
): Promise<void> {
  const { config, system, logger } = deps;
  await clone(
    {
      member: config.member,
      logger,
      replica: replicaDeps(own, layoutOf(config), deps),
      snapshots: own.snapshots,
      source: config.bootstrapFrom,
      openSource: async ({ url }, layout, openSignal) => {
        const there = { ...config, bucket: { ...config.bucket, url } };
        const history = await openHistory(there, system, logger, openSignal);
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
