import { hostname } from "node:os";
import { isGlob } from "../../base/glob.ts";
import type { PodPlacement } from "../pod/pod-topology.ts";
import type { BucketConfig } from "../../bucket/open.ts";
import { formatAddress, type Address } from "../config/address.ts";
import type { LoadedConfig } from "../config/load-config.ts";
import { sourceBucketOf } from "../config/source-bucket.ts";
import type { ClusterLocation } from "../../log/cluster-location.ts";
import { collectorDefaults, type CollectorConfig } from "../../log/collector.ts";
import { SEGMENT_SLOTS } from "../../log/segments.ts";
import type { HealthCheck } from "../../member/health.ts";
import { memberTimers, type MemberConfig } from "../../member/member-config.ts";
import { lockDirectories } from "../master/lock-directories.ts";
import { below, type Layout } from "../../replica/disk/files/layout.ts";
import { putDefaults, type PutConfig } from "../../log/slot-put.ts";
import { fetchDefaults, type FetchConfig } from "../../replica/disk/table-fetch.ts";
import { FAR_SLOTS } from "../../replica/reconcile/far-behind.ts";
import type { CloneSource } from "../../replica/restore/clone.ts";
import {
  diskVerifierDefaults,
  type DiskVerifierConfig,
} from "../../replica/verify/disk-verifier.ts";
import { shipDefaults, type ShipConfig } from "../../replica/ship/ship-config.ts";
import { writeListDirectoryOf } from "../../replica/ship/source/write-list.ts";
import { LocalFolders } from "../../replica/disk/files/local-folders.ts";

/** The shortest time between two garbage collections in the bucket. */
const MIN_ROUND_MS = 5000;

type Config = LoadedConfig["config"];

/** The configuration of each layer of a member. */
export interface LayerConfig {
  /** The cluster's name. */
  readonly cluster: string;
  readonly member: MemberConfig;
  /** The URLs that reveal a cluster copied from another prefix. Undefined without encryption. */
  readonly location: ClusterLocation | undefined;
  /**
   * The setting `bootstrap.type`. Undefined if this member only joins, or if `bootstrap.from` is
   * set.
   */
  readonly bootstrapType: Config["bootstrap"]["type"];
  readonly bootstrapFrom: CloneSource | undefined;
  /** The setting `bootstrap.needsPermit`. */
  readonly needsPermit?: boolean | undefined;
  readonly ship: ShipConfig;
  readonly put: PutConfig;
  readonly fetch: FetchConfig;
  /** How many consecutive entries are copied into one object, a segment, to save requests. */
  readonly segmentSlots: number;
  /** How many entries a restore must skip to be cheaper than following the log. */
  readonly farSlots: number;
  readonly collector: CollectorConfig;
  readonly verifier: DiskVerifierConfig;
}

/** Holds the current settings. `config` is replaced when the settings file changes. */
type Live = { readonly config: Config };

/**
 * Translates the user's settings into the configuration of each part of a member. `nonce`
 * identifies this run of the process. The settings that can change are getters, so a layer must
 * read them each time.
 */
export function layerConfigOf(live: Live, nonce: string, pod?: () => PodPlacement): LayerConfig {
  const { config } = live;
  return {
    cluster: config.cluster,
    member: memberConfigOf(live, nonce, pod),
    location: locationOf(config),
    // With `bootstrap.from`, the first data must be the copy of that source.
    bootstrapType: config.bootstrap.from === undefined ? config.bootstrap.type : undefined,
    bootstrapFrom: cloneSourceOf(config),
    needsPermit: config.bootstrap.needsPermit,
    ship: shipConfigOf(live),
    put: putDefaults,
    fetch: fetchDefaults,
    segmentSlots: SEGMENT_SLOTS,
    farSlots: FAR_SLOTS,
    collector: collectorConfigOf(live),
    verifier: diskVerifierDefaults,
  };
}

/**
 * Translates `bootstrap.from` into the source that a new cluster copies. Returns undefined if there
 * is none.
 */
function cloneSourceOf(config: Config): CloneSource | undefined {
  const { member, slot, time, backup, allowStale } = config.bootstrap.from ?? {};
  const bucket = sourceBucketOf(config);
  if (bucket === undefined) return undefined;
  const location = locationOf({ ...config, bucket });
  return { member, url: bucket.url, slot, time, backup, allowStale, location };
}

/** Translates the settings under `bucket` into what `openBucket` needs. */
export function bucketConfigOf({ bucket }: Config): BucketConfig {
  return { ...bucket, authenticateCustomEndpoint: takesCredentials(bucket) };
}

/**
 * Returns whether GCS credentials may be sent to a custom endpoint. Such an endpoint is usually an
 * emulator, so it gets them only if the user has configured credentials or it is one of Google's
 * own (Private Service Connect).
 */
function takesCredentials({ endpoint, credentialsDirectory }: Config["bucket"]): boolean {
  return (
    credentialsDirectory !== undefined ||
    (endpoint !== undefined && new URL(endpoint).hostname.endsWith(".googleapis.com"))
  );
}

/**
 * Returns the bucket's current and original URL, with which `checkLocation` recognizes a copied
 * cluster. Returns undefined without encryption.
 */
export function locationOf({ bucket }: Config): ClusterLocation | undefined {
  const { url, originalUrl, encryptionKeysDirectory } = bucket;
  return encryptionKeysDirectory === undefined ? undefined : { url, originalUrl };
}

/** Returns a function that finds the absolute directories in which the master may hold a `LOCK`. */
export function lockDirectoriesOf({ dataDirectory, exclude }: Layout): () => string[] {
  const find = lockDirectories(dataDirectory, exclude);
  return () => find().map((path) => below(dataDirectory, path));
}

/** Picks the settings that say where the data is, and which files are replicated. */
export function layoutOf({ dataDirectory, databases, exclude, gate }: Config): Layout {
  const paths = databases.filter((entry) => !isGlob(entry));
  return {
    dataDirectory,
    exclude,
    databases: paths,
    databasePatterns: databases.filter(isGlob),
    isRoleAware: gate === "RoleAware",
  };
}

/**
 * Translates the settings into the configuration of `Member`. Values that can change at run time,
 * including the pod's placement, are getters.
 */
function memberConfigOf(live: Live, nonce: string, pod?: () => PodPlacement): MemberConfig {
  const { config } = live;
  const { member, election, failover, health, stop } = config;
  const host = hostname();
  return {
    ...memberTimers(failover.leaseDuration),
    member,
    nonce,
    leaseMs: failover.leaseDuration,
    gate: config.gate,
    get restoreInPlace() {
      return live.config.restoreInPlace;
    },
    settings: {
      election: election.type,
      leaseMs: failover.leaseDuration,
      durability: config.durability,
    },
    successor: {
      detectionMs: Math.round(config.failover.detection),
      waitFor: config.barrier.waitFor,
      get topology() {
        const { node = host, zone = pod?.().zone } = live.config.peer;
        return { node, zone };
      },
      get isLeaving() {
        return pod?.().isLeaving;
      },
      pieces: {
        bodyBytesMax: shipDefaults.entryBodyBytesMax,
        get maxBytes() {
          return live.config.barrier.maxBacklog;
        },
        get maxAgeMs() {
          return live.config.barrier.maxBacklogAge ?? Infinity;
        },
      },
    },
    health: {
      intervalMs: health.interval,
      timeoutMs: health.timeout,
      failureThreshold: health.failureThreshold,
      hasNoCheck: healthCheckOf(config).type === "None",
    },
    failover: {
      get restartGraceMs() {
        return live.config.failover.restartGrace;
      },
      openTimeoutMs: health.startupTimeout,
      triesAfterRestart: election.type !== "Lease",
    },
    stop: { graceMs: stop.grace, shipTimeoutMs: stop.shipTimeout },
  };
}

/**
 * Returns the path of the Unix socket at which the sidecar answers the master's syncs, for
 * `durability: OnSync`.
 */
export function syncSocketOf({
  dataDirectory,
  syncDirectory,
}: Pick<Config, "dataDirectory" | "syncDirectory">): string {
  return syncDirectory === undefined
    ? new LocalFolders(dataDirectory).syncSocket
    : `${syncDirectory}/sync.sock`;
}

/**
 * Translates the settings into the configuration of the primary's uploads. The values for the WAL
 * and for checkpoints follow the settings file.
 */
function shipConfigOf(live: Live): ShipConfig {
  return {
    ...shipDefaults,
    layout: layoutOf(live.config),
    writeListDirectory:
      live.config.durability === "OnSync"
        ? writeListDirectoryOf(syncSocketOf(live.config))
        : undefined,
    onlyClientsWait: live.config.durability === "OnReply",
    harmlessFilters: live.config.harmlessFilters,
    wal: {
      get maxDelayMs() {
        return live.config.wal.maxDelay;
      },
      get maxRetainedBytes() {
        return live.config.wal.maxRetained;
      },
    },
    checkpoint: {
      get intervalMs() {
        return live.config.checkpoint.interval;
      },
      get walBytes() {
        return live.config.checkpoint.walBytes;
      },
    },
  };
}

/**
 * Translates `retention` into the configuration of the bucket's garbage collector. The values
 * follow the settings file.
 */
function collectorConfigOf(live: Live): CollectorConfig {
  return {
    ...collectorDefaults,
    // Tests and demonstrations set a short grace period and want to see its effect.
    get intervalMs() {
      const { gracePeriod } = live.config.retention;
      return Math.min(collectorDefaults.intervalMs, Math.max(MIN_ROUND_MS, gracePeriod));
    },
    get retention() {
      const { snapshots, window, gracePeriod } = live.config.retention;
      return { snapshots, windowMs: window, gracePeriodMs: gracePeriod };
    },
  };
}

/**
 * The share of `health.timeout` for which the TCP check waits for a reaction. It is below 1, so
 * that the check can report a silent port before it times out.
 */
const REACTION_SHARE = 0.9;
/**
 * The share of `health.timeout` for which the default check waits for the master to react. It is
 * smaller, because that check then needs time to read the kernel's table of sockets.
 */
const DEFAULT_REACTION_SHARE = 0.7;

/**
 * Translates the settings under `health` into a description of the master's health check, without
 * running it. A check of the proxy's port is redirected to the master, because an answer of the
 * proxy proves nothing. If no check is set, the master's first proxied port gets a TCP check.
 */
export function healthCheckOf({ health, proxy }: Config): HealthCheck {
  const behind = (port: number): Address | undefined =>
    proxy.find(({ listen }) => listen.port === port)?.master;

  const [command, ...args] = health.exec ?? [];
  if (command !== undefined) return { type: "Exec", command: [command, ...args] };

  if (health.tcp !== undefined) {
    const address = behind(health.tcp.port) ?? health.tcp;
    return { type: "Tcp", ...address, reactionMs: REACTION_SHARE * health.timeout };
  }

  if (health.http === undefined) {
    const address = proxy[0]?.master;
    if (address === undefined) return { type: "None" };
    // The user has not chosen this check, so it must also pass a master that waits for a request.
    const reactionMs = DEFAULT_REACTION_SHARE * health.timeout;
    return { type: "Tcp", ...address, reactionMs, mayStaySilent: true };
  }

  const url = new URL(health.http);
  const master = behind(Number(url.port || (url.protocol === "https:" ? 443 : 80)));
  if (master === undefined) return { type: "Http", url: health.http };
  // The master's certificate and its virtual hosts have the name that clients use.
  const headers = { host: url.host };
  url.host = formatAddress(master);
  return { type: "Http", url: url.href, headers };
}
