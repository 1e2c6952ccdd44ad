import { hostname } from "node:os";
import type { PodPlacement } from "../pod/pod-topology.ts";
import type { BucketConfig } from "../../bucket/open.ts";
import { formatAddress, type Address } from "../config/address.ts";
import type { LoadedConfig } from "../config/load-config.ts";
import { sourceBucketOf } from "../config/source-bucket.ts";
import type { ClusterLocation } from "../../log/cluster-location.ts";
import { collectorDefaults, type CollectorConfig } from "../../log/collector.ts";
import { SEGMENT_SLOTS } from "../../log/segments.ts";
import type { HealthCheck } from "../../member/health.ts";
import { defaultMemberConfig, type MemberConfig } from "../../member/member-config.ts";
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

const MIN_ROUND_MS = 5000;

type Config = LoadedConfig["config"];

/** The configuration of each layer of a member. */
export interface LayerConfig {
  /** The cluster's name. */
  readonly cluster: string;
  readonly member: MemberConfig;
  /** Only for an encrypted cluster. */
  readonly location: ClusterLocation | undefined;
  /** The setting `bootstrap.type`. Undefined: this member only joins, or has a source. */
  readonly bootstrapType: Config["bootstrap"]["type"];
  readonly bootstrapFrom: CloneSource | undefined;
  /** The setting `bootstrap.needsPermit`. */
  readonly needsPermit?: boolean | undefined;
  readonly ship: ShipConfig;
  readonly put: PutConfig;
  readonly fetch: FetchConfig;
  readonly segmentSlots: number;
  readonly farSlots: number;
  readonly collector: CollectorConfig;
  readonly verifier: DiskVerifierConfig;
}

/** `config` changes with the settings file. */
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
    // A cluster with a source begins only with its copy.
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

function cloneSourceOf(config: Config): CloneSource | undefined {
  const { member, slot, time, backup } = config.bootstrap.from ?? {};
  const bucket = sourceBucketOf(config);
  if (bucket === undefined) return undefined;
  const location = locationOf({ ...config, bucket });
  return { member, url: bucket.url, slot, time, backup, location };
}

/** Translates the settings under `bucket` into what `openBucket` needs. */
export function bucketConfigOf({ bucket }: Config): BucketConfig {
  return { ...bucket, authenticateCustomEndpoint: takesCredentials(bucket) };
}

/**
 * GCS: credentials are not sent to a custom endpoint, usually an emulator, unless the user
 * configured them for it or it is one of Google's own (Private Service Connect).
 */
function takesCredentials({ endpoint, credentialsDirectory }: Config["bucket"]): boolean {
  return (
    credentialsDirectory !== undefined ||
    (endpoint !== undefined && new URL(endpoint).hostname.endsWith(".googleapis.com"))
  );
}

/**
 * The URLs with which `checkLocation` recognizes a copied cluster. Undefined without encryption.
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
export function layoutOf({ dataDirectory, databases, exclude }: Config): Layout {
  return { dataDirectory, databases, exclude };
}

function memberConfigOf(live: Live, nonce: string, pod?: () => PodPlacement): MemberConfig {
  const { config } = live;
  const { member, election, failover, health, stop } = config;
  const host = hostname();
  return {
    ...defaultMemberConfig({ member, nonce }, failover.leaseDuration),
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
        get maxDelayMs() {
          return live.config.wal.maxDelay;
        },
      },
    },
    health: {
      intervalMs: health.interval,
      timeoutMs: health.timeout,
      failureThreshold: health.failureThreshold,
      hasNoCheck: healthCheck(config).type === "None",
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

/** The socket at which the sidecar answers the master's syncs. */
export function syncSocketOf({
  dataDirectory,
  syncDirectory,
}: Pick<Config, "dataDirectory" | "syncDirectory">): string {
  return syncDirectory === undefined
    ? new LocalFolders(dataDirectory).syncSocket
    : `${syncDirectory}/sync.sock`;
}

function shipConfigOf(live: Live): ShipConfig {
  return {
    ...shipDefaults,
    layout: layoutOf(live.config),
    writeListDirectory:
      live.config.durability === "OnSync"
        ? writeListDirectoryOf(syncSocketOf(live.config))
        : undefined,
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
 * The TCP check's share of `health.timeout`. The TCP check must report a silent port before the
 * time-out ends it.
 */
const REACTION_SHARE = 0.9;

/**
 * Translates the settings under `health` into the check of the master. A check of the proxy's port
 * goes to the master, because the proxy's reaction proves nothing.
 */
export function healthCheck({ health, proxy }: Config): HealthCheck {
  const behind = (port: number): Address | undefined =>
    proxy.find(({ listen }) => listen.port === port)?.master;
  const [command, ...args] = health.exec ?? [];
  if (command !== undefined) return { type: "Exec", command: [command, ...args] };
  if (health.tcp !== undefined) {
    const address = behind(health.tcp.port) ?? health.tcp;
    return { type: "Tcp", ...address, reactionMs: REACTION_SHARE * health.timeout };
  }
  if (health.http === undefined) return { type: "None" };
  const url = new URL(health.http);
  const master = behind(Number(url.port || (url.protocol === "https:" ? 443 : 80)));
  if (master === undefined) return { type: "Http", url: health.http };
  // The master's certificate and its virtual hosts have the name that clients use.
  const headers = { host: url.host };
  url.host = formatAddress(master);
  return { type: "Http", url: url.href, headers };
}
