import { hasCode, messageWithHint } from "../base/errors.ts";
import { retry } from "../base/concurrency/retry.ts";
import type { Logger } from "../base/logger.ts";
import type { LoadedConfig } from "../config/load-config.ts";
import { openCluster } from "../log/cluster-identity.ts";
import { logHalt } from "../member/roles/halted.ts";
import { haltFor, haltReasonFor, withDataAtRisk } from "../member/halt-reasons.ts";
import type { MemberMetrics } from "../metrics/member-metrics.ts";
import type { LocalFolders } from "../replica/disk/files/local-folders.ts";
import { StateStore } from "../replica/disk/local-state.ts";
import type { Progress } from "../replica/disk/progress.ts";
import { ConformanceCheck } from "./conformance-check.ts";
import { describeData } from "./describe-data.ts";
import { layoutOf, locationOf } from "./layer-config.ts";
import { historyOf, type History } from "./open-history.ts";
import type { RunningMember } from "./running-member.ts";
import { cloneMember } from "./clone-member.ts";
import { isRetryable, openStore, storeBackoff } from "./store.ts";
import type { System } from "./system.ts";

export interface ConnectBucketDeps {
  readonly config: LoadedConfig["config"];
  readonly system: System;
  readonly logger: Logger;
  readonly progress: Progress;
  readonly folders: LocalFolders;
  readonly metrics: MemberMetrics;
  readonly served: RunningMember;
}

export interface ConnectedBucket {
  readonly history: History;
  readonly conformance: ConformanceCheck;
}

/**
 * Opens this member's cluster in the bucket, and creates it if the bucket is empty. Retries while
 * the bucket is unreachable, and halts if it holds another cluster. Rejects with the signal's
 * reason.
 */
export async function connectBucket(
  deps: ConnectBucketDeps,
  signal: AbortSignal,
): Promise<ConnectedBucket> {
  const { config, system, logger, served } = deps;
  const onError = (error: unknown): void => {
    if (!isRetryable(error, config.bucket)) throw error;
    served.lastError = messageWithHint(error);
    logger.warn({ err: error }, `${whatFailed(error)}, retrying: ${served.lastError}`);
  };
  return await retry(
    { clock: system.clock, signal, pauseMs: storeBackoff(system.random), onError },
    () => connectOrHalt(deps, signal),
  );
}

async function connectOrHalt(
  deps: ConnectBucketDeps,
  signal: AbortSignal,
): Promise<ConnectedBucket> {
  for (;;) {
    try {
      return await connect(deps, signal);
    } catch (error) {
      const reason = haltReasonFor(error);
      if (reason === undefined || signal.aborted) throw error;
      const { clock, fs } = deps.system;
      const halt = await withDataAtRisk(haltFor(error, reason, clock.wallMs()), () =>
        describeData(fs, layoutOf(deps.config)),
      );
      logHalt(halt, deps.logger);
      await deps.served.stayHalted(halt, signal);
    }
  }
}

async function connect(deps: ConnectBucketDeps, signal: AbortSignal): Promise<ConnectedBucket> {
  const { config, system, logger, folders, metrics } = deps;
  const store = await openStore(config, system, logger, metrics);
  try {
    const conformance = new ConformanceCheck({ ...system, store, config, logger });
    const check = (inner: AbortSignal): Promise<void> => conformance.attempt(inner);
    // Nothing is written to a bucket that has not passed the check.
    if (config.bootstrapFrom !== undefined) await check(signal);
    const local = await new StateStore(system.fs, folders).read();
    const cluster = await openCluster(
      { ...system, bucket: store.steady, beforeCreation: check },
      {
        uid: local.found === "state" ? local.state.cluster : undefined,
        location: locationOf(config),
      },
      signal,
    );
    const history = historyOf(store, cluster, system, logger);
    await cloneMember(deps, history, signal);
    return { history, conformance };
  } catch (error) {
    await store.single.close();
    throw error;
  }
}

function whatFailed(error: unknown): string {
  return hasCode(error, "BootstrapSourceUnusable") || hasCode(error, "BootstrapEmptied")
    ? "can't copy the cluster of `bootstrapFrom`"
    : "can't reach the bucket";
}
