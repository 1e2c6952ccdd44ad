import { formatAddress, isLoopback } from "../../runtime/config/address.ts";
import type { Config } from "../../runtime/config/config-schema.ts";
import type { FileChanges } from "./file-activity.ts";
import type { Port } from "./listeners.ts";

export type Durability = Config["durability"];

/** One change may be housekeeping. */
const CHANGES_MIN = 3;
/** On a busy machine a sync can come late. A master that syncs on a timer misses far more. */
const UNSYNCED_SHARE_MAX = 0.1;
const PROXY_PORT_OFFSET = 10_000;

/** What the master did while clients used it. */
export interface Behavior {
  /** Replicated files that changed. */
  readonly files: readonly FileChanges[];
  /** The library has reported a sync of a MANIFEST, which RocksDB makes whenever it opens. */
  readonly isLibraryLoaded: boolean;
  /** Ways to make a write durable that the library can't hold. */
  readonly unholdable: readonly string[];
  readonly hasManualWalFlush: boolean;
  /** Directories outside the data directory in which it wrote a WAL or MANIFEST. */
  readonly outsideDatabases: readonly string[];
  readonly barriers: number;
  readonly ports: readonly Port[];
  readonly unixClients: readonly string[];
}

export interface Recommendation {
  readonly durability: Durability;
  readonly reason: string;
  /** Why an acknowledged write could still be lost. */
  readonly risks: readonly string[];
}

export function isSynced({ changes, unsynced }: FileChanges): boolean {
  return unsynced <= changes * UNSYNCED_SHARE_MAX;
}

export function hasTraffic({ files, ports, unixClients }: Behavior): boolean {
  const hasClients = ports.some((port) => port.hasClients) || unixClients.length > 0;
  return (hasClients || ports.length === 0) && files.some(({ changes }) => changes >= CHANGES_MIN);
}

/** `chosen`: by the user. Undefined if there is neither a choice nor evidence. */
export function recommend(behavior: Behavior, chosen?: Durability): Recommendation | undefined {
  if (!hasTraffic(behavior)) {
    const risks = ["No client has written, so it is unknown whether this setting protects writes."];
    return chosen && { durability: chosen, reason: "You have set it.", risks };
  }
  const [durability, reason] = chosen ? [chosen, "You have set it."] : choose(behavior);
  const outside = behavior.outsideDatabases.map(
    (path) => `${path} is lost in a failover. Move it into the data directory.`,
  );
  return { durability, reason, risks: [...outside, ...risksOf(durability, behavior)] };
}

function choose(behavior: Behavior): readonly [Durability, string] {
  const fits = (durability: Durability): boolean => risksOf(durability, behavior).length === 0;
  if (fits("Async")) return ["Async", "The master calls the barrier, so nothing else must wait."];
  if (fits("OnSync")) return ["OnSync", "The master synced each file that it changed."];
  const replies = "Not every write has a sync that can wait for the bucket, so replies wait.";
  if (fits("OnReply")) return ["OnReply", replies];
  const partly = "No setting protects every write. This one protects some.";
  if (behavior.isLibraryLoaded && behavior.files.some(isSynced)) return ["OnSync", partly];
  if (behavior.ports.some(({ hasClients }) => hasClients)) return ["OnReply", partly];
  return ["Async", "The master has neither syncs nor TCP clients that could wait for the bucket."];
}

function risksOf(durability: Durability, behavior: Behavior): string[] {
  const { files, isLibraryLoaded, unholdable, hasManualWalFlush, ports, unixClients } = behavior;
  if (durability === "Async") {
    // A master that calls it only at its start protects no write.
    const changes = Math.max(...files.map((file) => file.changes));
    if (behavior.barriers >= Math.max(CHANGES_MIN, changes / 2)) return [];
    return ["The last writes are lost with a machine. Turn on the master's synchronous writes."];
  }
  if (durability === "OnSync") {
    if (!isLibraryLoaded) return ["The master doesn't load the library that holds its syncs."];
    return [
      ...files
        .filter((file) => !isSynced(file))
        .map(({ path }) => `${path} changes without a sync. Make the master sync it.`),
      ...unholdable.map((what) => `${what}, which can't wait for the bucket.`),
    ];
  }
  return [
    ...(ports.some(({ hasClients }) => hasClients) ? [] : ["No client has used a TCP port."]),
    ...unixClients.map((path) => `Clients of ${path} bypass the proxy. Use TCP.`),
    ...(hasManualWalFlush ? ["With manual_wal_flush the master may answer before it writes."] : []),
  ];
}

export interface ProxiedPort {
  readonly listen: string;
  readonly master: string;
}

/**
 * The master keeps its ports, so that its command stays the same. A port that only this machine can
 * reach gets such a proxy. `isFree`: whether the proxy may take a port.
 */
export function proxiesFor(
  ports: readonly Port[],
  isFree: (port: number) => boolean,
): ProxiedPort[] {
  const given = new Set(ports.map(({ port }) => port));
  return ports
    .filter(({ hasClients }) => hasClients)
    .map((master) => {
      let port = master.port + PROXY_PORT_OFFSET;
      while (port > 65_535 || given.has(port) || !isFree(port))
        port = port >= 65_535 ? PROXY_PORT_OFFSET : port + 1;
      given.add(port);
      const host = isEverywhere(master.host) ? "*" : master.host;
      return { listen: formatAddress({ host, port }), master: localAddress(master) };
    });
}

/** Where a process of this machine reaches the port. */
export function localAddress({ host, port }: Port): string {
  return formatAddress({ host: isEverywhere(host) ? "127.0.0.1" : host, port });
}

function isEverywhere(host: string): boolean {
  return host === "0.0.0.0" || host === "::";
}

/** Another machine has another address. */
export function isOfThisMachine({ host }: Port): boolean {
  return !isEverywhere(host) && !isLoopback(host);
}
