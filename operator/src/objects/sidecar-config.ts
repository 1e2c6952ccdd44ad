import { stringify } from "yaml";
import { HTTP_PORT, LOCAL_HTTP_PORT, type MetaMasterCluster } from "../../../crds/src/index.ts";
import { podName } from "./metadata.ts";
import { probeSettings } from "./held-master.ts";
import { proxiedPorts } from "./reply-proxy.ts";
import { TLS_DIRECTORY } from "./sidecar-tls.ts";
import { syncDirectory } from "./sync-library.ts";

export const CONFIG_FILE = "metamaster.yaml";
export const CONFIG_DIRECTORY = "/etc/metamaster";
export const CREDENTIALS_DIRECTORY = "/etc/metamaster-credentials";
export const CA_DIRECTORY = "/etc/metamaster-ca";
export const KEYS_DIRECTORY = "/etc/metamaster-keys";
export const WATCHDOG_DIRECTORY = "/run/metamaster";
export const WATCHDOG_SOCKET = `${WATCHDOG_DIRECTORY}/watchdog.sock`;

/** The sidecar's configuration file (docs/reference/config.md). */
export function sidecarConfig(cluster: MetaMasterCluster): string {
  const { metadata, spec } = cluster;
  const { bucket, bootstrap } = spec;
  // `stringify` leaves out what is undefined.
  return stringify({
    cluster: metadata.name,
    dataDirectory: spec.dataDirectory,
    bucket: {
      url: bucket.url,
      region: bucket.region,
      endpoint: bucket.endpoint,
      forcePathStyle: bucket.forcePathStyle,
      credentialsDirectory: bucket.credentials && CREDENTIALS_DIRECTORY,
      encryptionKeysDirectory: bucket.encryption && KEYS_DIRECTORY,
      originalUrl: bucket.originalUrl,
      caFile: bucket.ca && `${CA_DIRECTORY}/${bucket.ca.key}`,
    },
    databases: spec.databases,
    exclude: spec.exclude,
    bootstrap: bootstrap.type,
    bootstrapFrom: bootstrap.from && { ...bootstrap.from, member: podName(cluster, 0) },
    gate: spec.gate,
    watchdogSocket: WATCHDOG_SOCKET,
    syncDirectory: syncDirectory(spec),
    probes: probeSettings(spec),
    durability: spec.durability,
    proxy: proxiedPorts(spec).map(({ port, proxyPort }) => ({
      listen: `*:${proxyPort}`,
      master: `127.0.0.1:${port}`,
    })),
    wal: spec.wal,
    checkpoint: spec.checkpoint,
    retention: spec.retention,
    election: { type: "Lease", lease: spec.failover.leaseDuration },
    failover: { restartGrace: spec.failover.restartGrace },
    health: spec.health,
    stop: spec.stop,
    http: {
      address: `127.0.0.1:${LOCAL_HTTP_PORT}`,
      remoteAddress: `*:${HTTP_PORT}`,
      tlsDirectory: spec.sidecar.tls && TLS_DIRECTORY,
    },
    logging: { level: spec.sidecar.logLevel, format: "Json" },
  });
}
