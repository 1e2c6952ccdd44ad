import { posix } from "node:path";
import { formatAddress, isLoopback } from "../../runtime/config/address.ts";
import type { Config } from "../../runtime/config/config-schema.ts";
import type { Inspection } from "../../runtime/durability/master-inspector.ts";
import { protectionOf } from "../../runtime/durability/protection.ts";
import type { UnprotectedFiles, Verdict } from "../../runtime/durability/protection.ts";
import { ALL_WALS, type Writes } from "./file-activity.ts";
import type { Port } from "./listeners.ts";

export type Durability = Config["durability"];

/** One change may be housekeeping. */
const CHANGES_MIN = 3;
const PROXY_PORT_OFFSET = 10_000;

/** Explains clients without writes. No file shows whether they have only read. */
export const IN_MEMORY = {
  message:
    "Clients have connected, but too few writes have reached a file. If they have sent writes, the master keeps them in memory, as with RocksDB's `disableWAL`, and no setting protects them.",
  hint: "Turn the master's WAL on, and send it writes for a few seconds.",
};

export interface Clients {
  readonly ports: readonly Port[];
  readonly unixClients: readonly string[];
}

/** What the master did while clients used it. */
export interface Behavior extends Writes, Clients {
  readonly inspection: Inspection;
  readonly unprotected: UnprotectedFiles;
  readonly barriers: number;
}

export interface Recommendation {
  readonly durability: Durability;
  readonly reason: string;
  /** Why an acknowledged write could still be lost. */
  readonly risks: readonly string[];
}

export function hasAnyClient(clients: Clients): boolean {
  return hasTcpClients(clients) || clients.unixClients.length > 0;
}

export function hasTraffic(seen: Writes & Clients): boolean {
  const { files, ports } = seen;
  return (
    (hasAnyClient(seen) || ports.length === 0) &&
    files.some(({ changes }) => changes >= CHANGES_MIN)
  );
}

/** `chosen`: by the user. Undefined if there is neither a choice nor evidence. */
export function recommend(behavior: Behavior, chosen?: Durability): Recommendation | undefined {
  if (!hasTraffic(behavior)) {
    const risks = hasAnyClient(behavior)
      ? [`${IN_MEMORY.message} ${IN_MEMORY.hint}`]
      : ["No client has written, so it is unknown whether this setting protects writes."];
    return chosen && { durability: chosen, reason: "You have set it.", risks };
  }
  const [durability, reason] = chosen ? [chosen, "You have set it."] : choose(behavior);
  return { durability, reason, risks: risksOf(durability, behavior) };
}

/** `OnSync` needs proof: without it, the status would call the writes unprotected. */
function choose(behavior: Behavior): readonly [Durability, string] {
  const fits = (durability: Durability): boolean => risksOf(durability, behavior).length === 0;
  if (callsBarrier(behavior))
    return ["Async", "The master calls the barrier, so nothing else must wait."];
  if (fits("OnSync")) return ["OnSync", "The master syncs what it writes."];
  const replies = "Not every write has a sync that can wait for the bucket, so replies wait.";
  if (fits("OnReply")) return ["OnReply", replies];
  if (hasTcpClients(behavior))
    return ["OnReply", "No setting protects every write. This one protects some."];
  return ["Async", "No setting protects every write, and the master has no TCP clients."];
}

/** The status's own verdict on this mode, and what only `init` can see. */
export function risksOf(durability: Durability, behavior: Behavior): string[] {
  const { inspection, unprotected, syncs, syncedLate, unixClients } = behavior;
  const inStatus = (mechanism: Verdict): string[] => {
    const { state, message } = protectionOf(mechanism, inspection, unprotected);
    return state === "Protected" ? [] : [message];
  };
  if (durability === "Async") {
    const outside = inspection.outsideDatabases.map(
      (path) => `${path} is lost in a failover. Move it into the data directory.`,
    );
    const lost =
      "The last writes are lost with a machine. Turn on the master's synchronous writes.";
    const { reason, message } = protectionOf({ reason: "Barrier" }, inspection);
    const risks = reason === "NotInspected" ? [message] : outside;
    return callsBarrier(behavior) ? risks : [...risks, lost];
  }
  if (durability === "OnSync") {
    const risks = inStatus(syncs);
    if (risks.length > 0) return risks;
    return syncedLate.map((path) => `${path} is synced late. Sync it before each answer.`);
  }
  return [
    ...inStatus({ reason: "OnReply" }),
    ...(hasTcpClients(behavior) ? [] : ["No client has used a TCP port."]),
    ...unixClients.map((path) => `Clients of ${path} bypass the proxy. Use TCP.`),
  ];
}

/** The files that clients have changed, if no WAL is among them. */
export function changedWithoutWal({ files }: Writes): string[] {
  const changed = files.filter(({ changes }) => changes >= CHANGES_MIN).map(({ path }) => path);
  return changed.some((path) => posix.basename(path) === ALL_WALS) ? [] : changed;
}

/** A master that calls it only at its start protects no write. */
export function callsBarrier({ files, barriers }: Behavior): boolean {
  return barriers >= Math.max(CHANGES_MIN, ...files.map(({ changes }) => changes / 2));
}

function hasTcpClients({ ports }: Clients): boolean {
  return ports.some(({ hasClients }) => hasClients);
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
