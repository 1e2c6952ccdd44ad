import { probeBucket } from "../../bucket/probe.ts";
import { openCluster } from "../../log/cluster-identity.ts";
import { LocalFolders } from "../../replica/disk/files/local-folders.ts";
import { StateStore } from "../../replica/disk/local-state.ts";
import { clone, type CloneDeps } from "../../replica/restore/clone.ts";
import { ConformanceCheck } from "./conformance-check.ts";
import { checkMayFound, isFounder } from "./founding.ts";
import { readCloneSource } from "./open-backups.ts";
import { historyOf, replicaDeps, type History } from "./open-history.ts";
import type { Store } from "./store.ts";
import { wrapped, type ConnectedBucket, type Wiring } from "./wiring.ts";

/**
 * One attempt to open this member's cluster in the bucket. Founds the cluster if the prefix is
 * empty and `bootstrap` allows it, and copies the cluster of `bootstrapFrom`.
 */
export async function connectBucket(wiring: Wiring, signal: AbortSignal): Promise<ConnectedBucket> {
  const { config, system, logger } = wiring;
  const store = await wiring.openStore();
  const failed = new AbortController();
  try {
    const conformance = conformanceOf(wiring, store, failed.signal);
    const check = (inner: AbortSignal): Promise<void> => conformance.attempt(inner);
    // Nothing is written to a bucket that has not passed the check.
    if (config.bootstrapFrom !== undefined) await check(signal);
    const folders = new LocalFolders(config.ship.layout.dataDirectory);
    const local = await new StateStore(system.fs, folders).read();
    const beforeCreation = async (inner: AbortSignal): Promise<void> => {
      await checkMayFound(wiring, store.retrying.url, inner);
      await check(inner);
    };
    const uid = local.found === "state" ? local.state.cluster : undefined;
    const cluster = await openCluster(
      { ...system, bucket: store.retrying, beforeCreation },
      { name: config.cluster, uid, location: config.location },
      signal,
    );
    const history = historyOf(store, cluster, system, logger, config.segmentSlots);
    await wrapped(wiring, "clone", clone)(cloneDepsOf(wiring, history), signal);
    return { history, conformance, isFounder: await isFounder(system.fs, folders, cluster) };
  } catch (error) {
    failed.abort(error);
    await store.once.close();
    throw error;
  }
}

function conformanceOf(
  wiring: Wiring,
  { once, onRetry }: Store,
  signal: AbortSignal,
): ConformanceCheck {
  const { system, logger, isRetryable } = wiring;
  const probe = wrapped(wiring, "probe", async (inner) => {
    const { url, steps } = await probeBucket(once, { ...system, onRetry }, inner);
    logger.info({ url, steps: steps.length }, `the bucket ${url} passed its conformance check`);
  });
  return new ConformanceCheck({
    ...system,
    problems: wiring.problems.until(signal),
    isRetryable,
    probe,
  });
}

function cloneDepsOf(wiring: Wiring, own: History): CloneDeps {
  const { config, logger } = wiring;
  const { fetch } = config;
  return {
    member: config.member.member,
    logger,
    replica: { ...replicaDeps(own, config.ship.layout, wiring), fetch },
    snapshots: own.snapshots,
    source: config.bootstrapFrom,
    openSource: async (source, layout, signal) => {
      const store = await wiring.openStore(source.url);
      const { history, target } = await readCloneSource(store, source, wiring, signal);
      return {
        replica: { ...replicaDeps(history, layout, wiring), fetch },
        snapshots: history.snapshots,
        target,
        close: () => store.once.close(),
      };
    },
  };
}
