import { stringify } from "yaml";
import { OMITTED_DEFAULTS, RELOADED_SETTINGS } from "../../../api/src/settings.ts";
import {
  HTTP_PORT,
  LOCAL_HTTP_PORT,
  type MetaMasterCluster,
  type Spec,
} from "../../../crds/src/index.ts";
import { podName } from "./metadata.ts";
import { probeSettings } from "./held-master.ts";
import { proxiedPorts } from "./reply-proxy.ts";
import { TLS_DIRECTORY } from "./sidecar-tls.ts";
import { memberStores, storeSettings } from "./stores/store-access.ts";
import { syncDirectory } from "./sync-library.ts";

/** The name of the sidecar's configuration file in `CONFIG_DIRECTORY`. */
export const CONFIG_FILE = "metamaster.yaml";
/** The name of the file with the settings that a running sidecar reloads. */
export const SETTINGS_FILE = "settings.json";
/** Where the configuration is mounted in the sidecar's container. */
export const CONFIG_DIRECTORY = "/etc/metamaster";
/** Where the sidecar and the watchdog mount the volume that they share. */
export const WATCHDOG_DIRECTORY = "/run/metamaster";
/** The Unix socket between the sidecar and the watchdog. */
export const WATCHDOG_SOCKET = `${WATCHDOG_DIRECTORY}/watchdog.sock`;

/** Returns the YAML text of the sidecar's configuration file (docs/reference/config.md). */
export function sidecarConfig(cluster: MetaMasterCluster): string {
  const { metadata, spec } = cluster;
  const { bucket, bootstrap } = spec;
  const { from } = bootstrap;
  const { source, backup } = memberStores(spec);
  // The UID keeps strangers from guessing this text, from which the status token is computed.
  const heading = `# MetaMasterCluster ${metadata.uid ?? ""}\n`;
  // `stringify` leaves out what is undefined.
  const settings = stringify({
    cluster: metadata.name,
    dataDirectory: spec.dataDirectory,
    bucket: storeSettings(bucket, "main"),
    databases: spec.databases,
    exclude: spec.exclude,
    harmlessFilters: spec.harmlessFilters,
    bootstrap: {
      needsPermit: true,
      type: from === undefined ? bootstrap.type : "New",
      from: from && {
        ...(source && storeSettings(source, "source")),
        slot: from.slot,
        time: from.time,
        backup: from.backup,
        allowStale: from.allowStale,
        member: podName(cluster, 0),
      },
    },
    backup: backup && { bucket: storeSettings(backup, "backup") },
    gate: spec.gate,
    watchdogSocket: WATCHDOG_SOCKET,
    syncDirectory: syncDirectory(spec),
    probes: probeSettings(spec),
    durability: spec.durability,
    proxy: proxiedPorts(spec).map(({ port, proxyPort }) => ({
      listen: `*:${proxyPort}`,
      master: `127.0.0.1:${port}`,
    })),
    settingsFile: SETTINGS_FILE,
    election: { type: "Lease" },
    failover: { leaseDuration: spec.failover.leaseDuration, detection: spec.failover.detection },
    barrier: { waitFor: spec.barrier.waitFor },
    health: spec.health,
    stop: spec.stop,
    http: {
      address: `127.0.0.1:${LOCAL_HTTP_PORT}`,
      remoteAddress: `*:${HTTP_PORT}`,
      tlsDirectory: spec.sidecar.tls && TLS_DIRECTORY,
    },
    logging: { format: "Json" },
  });
  return heading + settings;
}

/**
 * Returns the values of the spec that a running sidecar reloads, by the names of its settings. It
 * leaves out `OMITTED_DEFAULTS`.
 */
export function sidecarSettings(spec: Spec): Readonly<Record<string, string | number>> {
  const settings: Record<string, string | number> = {};
  for (const name of RELOADED_SETTINGS) {
    const value = valueAt(spec, name);
    if (name in OMITTED_DEFAULTS && value === OMITTED_DEFAULTS[name]) continue;
    if (typeof value !== "string" && typeof value !== "number") {
      throw new TypeError(`The setting ${name} is reloaded, but the spec has no value for it`);
    }
    settings[name] = value;
  }
  return settings;
}

/** Returns the value at a path such as `wal.maxDelay`. */
function valueAt(spec: Spec, path: string): unknown {
  let value: unknown = spec;
  for (const key of path.split(".")) value = Reflect.get(Object(value), key);
  return value;
}
