import { isIP } from "node:net";
import { dirname, relative, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { isWithin, excludedBy, excludeFault, globFault, isGlob } from "../../base/glob.ts";
import { bucketUrlFault, redactedUrl } from "../../bucket/bucket-url.ts";
import { EVERYWHERE, isLoopback, type Address } from "./address.ts";
import type { Config } from "./config-schema.ts";
import type { PlainIssue } from "./config-issues.ts";
import { realPath } from "./real-path.ts";
import { pathText } from "./schema-walk.ts";
import { sourceBucketOf, storeSettingsOf } from "./source-bucket.ts";
import { formatDuration } from "./units.ts";

/**
 * The lowest `failover.detection` other than 0. The answer to a ping may take a fifth of that time,
 * and a garbage collection pause can take 50 ms.
 */
const DETECTION_MS_MIN = 300;

/**
 * Returns the mistakes that the schema can't find, most of which involve more than one setting.
 * Relative paths start from the directory of the configuration's `file`. `real` resolves symbolic
 * links.
 */
export function crossCheck(config: Config, file: string, real: typeof realPath): PlainIssue[] {
  const base = dirname(file);
  return [
    ...fileIssues(config, file, real),
    ...healthIssues(config),
    ...storeIssues(config, base, real),
    ...bootstrapIssues(config),
    ...electionIssues(config),
    ...durabilityIssues(config),
    ...httpIssues(config),
    ...peerIssues(config),
  ];
}

/**
 * Returns the mistakes that matter only to a member, and not to the commands that read the same
 * file to reach the bucket or a running member.
 */
export function memberIssues({ durability, proxy }: Config): PlainIssue[] {
  if (durability !== "OnReply") return [];
  if (proxy.length > 0) return proxy.flatMap(({ master }, index) => masterIssues(master, index));

  const message = [
    "is required with `durability: OnReply`, which is the default. Choose one of these:",
    'To lose no acknowledged write, make the master listen on 127.0.0.1, and send its clients to a proxy: `proxy: [{ listen: "*:8080", master: "127.0.0.1:18080" }]`',
    "If the master calls the barrier, or a failover may lose the last writes: `durability: Async`",
    "If the master syncs each write before it replies: `durability: OnSync`",
  ].join("\n    - ");
  return [{ path: ["proxy"], message }];
}

/** Returns a mistake if the master's address in `proxy` is an IP address beyond loopback. */
function masterIssues({ host }: Address, index: number): PlainIssue[] {
  if (isIP(host) === 0 || isLoopback(host)) return [];
  const message = `clients could bypass the proxy at ${host}; make the master listen on 127.0.0.1, and use that address`;
  return [{ path: ["proxy", index, "master"], message }];
}

/**
 * Returns warnings about valid settings with a consequence that the user may not expect, such as
 * having no health check.
 */
export function configWarnings(config: Config): string[] {
  const warnings = memberIssues(config).map(
    ({ path, message }) => `\`metamaster run\` refuses this file. ${pathText(path)}: ${message}`,
  );
  const { health, proxy } = config;
  if ((health.exec ?? health.http ?? health.tcp ?? proxy[0]) === undefined) {
    warnings.push(
      "No health check is configured: a master that hangs is not noticed while its process runs.",
    );
  }
  return warnings;
}

/**
 * Returns the mistakes under `http`: an `address` that is not loopback, and TLS without a
 * `remoteAddress`.
 */
function httpIssues({ http }: Config): PlainIssue[] {
  const issues: PlainIssue[] = [];
  if (!isLoopback(http.address.host)) {
    const message =
      "must be a loopback address, because it accepts changes; set http.remoteAddress to let other machines read the role and metrics";
    issues.push({ path: ["http", "address"], message });
  }
  if (http.tlsDirectory !== undefined && http.remoteAddress === undefined) {
    issues.push({
      path: ["http", "tlsDirectory"],
      message: "has no effect without http.remoteAddress; set the address, or leave it out",
    });
  }
  return issues;
}

/**
 * Returns the mistakes in the settings for a successor: a `failover.detection` that is too short,
 * and a `peer.address` that is a wildcard or has the port of another setting.
 */
function peerIssues({
  peer: { address },
  failover: { detection },
  http,
  proxy,
}: Config): PlainIssue[] {
  const issues: PlainIssue[] = [];
  if (detection > 0 && detection < DETECTION_MS_MIN) {
    const message = `expected 0s or at least ${formatDuration(DETECTION_MS_MIN)}, found ${formatDuration(detection)}; with less, every short pause causes a failover`;
    issues.push({ path: ["failover", "detection"], message });
  }

  if (address === undefined) return issues;
  const path = ["peer", "address"];
  if (/^[0.:]+$/.test(address.host)) {
    const message = `other members can't connect to ${address.host}; use the address or name under which they reach this machine`;
    issues.push({ path, message });
  }

  const others = [
    ["http.address", http.address],
    ["http.remoteAddress", http.remoteAddress],
    ...proxy.flatMap(({ listen, master }, index) => [
      [`proxy[${index}].listen`, listen] as const,
      [`proxy[${index}].master`, master] as const,
    ]),
  ] as const;
  // Only the ports are compared, because the member may listen on all addresses.
  const [name] = others.find(([, other]) => address.port > 0 && other?.port === address.port) ?? [];
  if (name !== undefined) {
    issues.push({ path, message: `has the same port as ${name}; use another one, such as 8399` });
  }
  return issues;
}

/**
 * Returns the mistakes in `exclude` and `databases`. Also reports the configuration file,
 * credentials and keys if they would be replicated with the data directory. If `exclude` has
 * invalid patterns, it returns only those.
 */
function fileIssues(config: Config, file: string, real: typeof realPath): PlainIssue[] {
  const { exclude, databases, bucket, bootstrap, backup, http } = config;
  const invalid = exclude.flatMap((pattern, index) => {
    const fault = excludeFault(pattern);
    return fault === undefined
      ? []
      : [{ path: ["exclude", index], message: `"${pattern}": ${fault}` }];
  });
  if (invalid.length > 0) return invalid;

  const isExcluded = excludedBy(exclude);
  const issues = databaseIssues(databases, isExcluded);

  // These paths must not be replicated: another member's copy would replace them, and keys don't
  // belong in the bucket.
  const data = real(resolve(dirname(file), config.dataDirectory));
  const own = [
    file,
    ...[bucket, bootstrap.from, backup?.bucket].flatMap((store) => [
      store?.credentialsDirectory,
      store?.encryptionKeysDirectory,
    ]),
    http.tlsDirectory,
  ];
  for (const path of own.flatMap((each) => each ?? [])) {
    const local = real(resolve(dirname(file), path));
    if (!isWithin(data, local) || isExcluded(relative(data, local))) continue;
    const message = `contains ${local}, which must not be replicated; move it, or add it to exclude`;
    issues.push({ path: ["dataDirectory"], message });
  }
  return issues;
}

/** Returns a mistake for each item of `databases` that is invalid, excluded or repeated. */
function databaseIssues(
  databases: readonly string[],
  isExcluded: (path: string) => boolean,
): PlainIssue[] {
  return databases.flatMap((path, index) => {
    const issue = (message: string): PlainIssue[] => [{ path: ["databases", index], message }];
    const fault = isGlob(path) ? globFault(path) : undefined;
    if (fault !== undefined) return issue(`"${path}": ${fault}`);
    if (!isGlob(path) && path.split("/").some((name) => ["", ".", ".."].includes(name))) {
      return issue(`expected a plain path below dataDirectory, like "store/db", found "${path}"`);
    }
    if (isExcluded(path)) return issue(`"${path}" is excluded`);
    if (databases.indexOf(path) < index) return issue(`"${path}" is listed twice`);
    return [];
  });
}

/**
 * Returns a mistake if `proxy` is set without `durability: OnReply`, or if a proxy would forward to
 * itself.
 */
function durabilityIssues({ durability, proxy }: Config): PlainIssue[] {
  if (durability !== "OnReply" && proxy.length > 0) {
    const message =
      "has no effect without `durability: OnReply`; remove it, let the master listen where its clients connect, and set `health`";
    return [{ path: ["proxy"], message }];
  }

  // The proxy would pass each client on to itself.
  const loop = proxy.find(({ listen, master }) => isReachedAt(listen, master));
  if (loop === undefined) return [];
  const message = `clients connect to port ${loop.listen.port}, so the master needs another port`;
  return [{ path: ["proxy"], message }];
}

/**
 * Returns whether a connection to the second address would arrive at a server that listens on
 * `listen`.
 */
function isReachedAt(listen: Address, { host, port }: Address): boolean {
  const coversLoopback = [EVERYWHERE, "0.0.0.0", "::", "localhost"].includes(listen.host);
  return listen.port === port && (listen.host === host || (coversLoopback && isLoopback(host)));
}

/**
 * Returns a mistake for each health check after the first, because `exec`, `http` and `tcp` exclude
 * each other.
 */
function healthIssues({ health }: Config): PlainIssue[] {
  const given = (["exec", "http", "tcp"] as const).filter((kind) => health[kind] !== undefined);
  return given.slice(1).map((kind) => ({
    path: ["health", kind],
    message: `can't be combined with health.${given[0]}; leave one of them out`,
  }));
}

/**
 * Returns the mistakes for `election.type: Lease`: a lease duration or a cluster name that a
 * Kubernetes Lease can't have.
 */
function electionIssues({
  cluster,
  election: { type },
  failover: { leaseDuration },
}: Config): PlainIssue[] {
  if (type === "Log") return [];
  const issues: PlainIssue[] = [];
  // Kubernetes stores a Lease's duration in seconds.
  if (leaseDuration % 1000 !== 0) {
    const message = `expected whole seconds with election.type Lease, found ${formatDuration(leaseDuration)}`;
    issues.push({ path: ["failover", "leaseDuration"], message });
  }
  if (!isKubernetesName(cluster)) {
    const message = `expected lower-case letters, digits, '-' or '.' with election.type Lease, found "${cluster}"`;
    issues.push({ path: ["cluster"], message });
  }
  return issues;
}

/**
 * Returns whether `value` has the form of a DNS subdomain, as Kubernetes requires of names. It
 * doesn't check the length.
 */
function isKubernetesName(value: string): boolean {
  return /^[a-z0-9]([a-z0-9-]*[a-z0-9])?(\.[a-z0-9]([a-z0-9-]*[a-z0-9])?)*$/.test(value);
}

/**
 * Returns the mistakes in `bucket`, `bootstrap.from` and `backup.bucket`: invalid settings,
 * overlapping locations, and encrypted data that would be copied to an unencrypted store. If
 * `bucket` itself has a mistake, it returns only that one. Relative paths start from `base`.
 */
function storeIssues(config: Config, base: string, real: typeof realPath): PlainIssue[] {
  const { bucket, bootstrap, backup } = config;
  // No store may overlap with the data directory, because a restore empties that directory.
  const data = resolve(base, config.dataDirectory);
  const issues = bucketIssues(["bucket"], bucket, data, real);
  if (issues.length > 0) return issues;

  const check = (path: string[], other: Config["bucket"], advice: string): void => {
    const own = bucketIssues(path, other, data, real);
    issues.push(...own);
    if (own.length === 0 && overlap(normalizedLocation(bucket), normalizedLocation(other))) {
      issues.push({ path: [...path, "url"], message: `overlaps with bucket.url; ${advice}` });
    }
  };

  const source = bootstrap.from?.url === undefined ? undefined : sourceBucketOf(config);
  if (source !== undefined) {
    check(["bootstrap", "from"], source, "use the prefix of another cluster");
    if (source.encryptionKeysDirectory && !bucket.encryptionKeysDirectory) {
      const message = "is required, because bootstrap.from is encrypted; it may have the same keys";
      issues.push({ path: ["bucket", "encryptionKeysDirectory"], message });
    }
  }

  if (backup === undefined) return issues;
  check(["backup", "bucket"], backup.bucket, "use another bucket");
  if (bucket.encryptionKeysDirectory && !backup.bucket.encryptionKeysDirectory) {
    const message = "is required, because the cluster is encrypted; it may have the same keys";
    issues.push({ path: ["backup", "bucket", "encryptionKeysDirectory"], message });
  }
  return issues;
}

/**
 * Returns a store's location as a normalized path, for finding overlaps. It includes the endpoint,
 * because two stores can have buckets of the same name.
 */
function normalizedLocation({ url, endpoint }: Config["bucket"]): string {
  if (isFolder(url)) return realPath(resolve(fileURLToPath(url)));
  const store = endpoint === undefined ? "" : new URL(endpoint).origin;
  return `${store} ${decodeURIComponent(url)}`.replaceAll(/\/+/g, "/").replace(/\/$/, "");
}

/**
 * Returns the first mistake in the settings of one store, if any. `path` is their section, and
 * `data` the absolute data directory.
 */
function bucketIssues(
  path: string[],
  bucket: Config["bucket"],
  data: string,
  real: typeof realPath,
): PlainIssue[] {
  const issues = urlIssues([...path, "url"], bucket.url, data, real);
  if (issues.length > 0) return issues;
  const fault = bucket.originalUrl === undefined ? undefined : bucketUrlFault(bucket.originalUrl);
  if (fault !== undefined) {
    return [{ path: [...path, "originalUrl"], message: `can't be used: ${fault}` }];
  }
  if (isFolder(bucket.url) && bucket.credentialsDirectory !== undefined) {
    const message = "a file:// bucket takes no credentials; leave it out";
    return [{ path: [...path, "credentialsDirectory"], message }];
  }
  return [];
}

/** Returns whether the bucket URL is a `file://` URL. */
function isFolder(url: string): boolean {
  return new URL(url).protocol === "file:";
}

/**
 * Returns a mistake for the setting at `path` if the bucket URL is invalid, or is a folder that
 * overlaps with the data directory `data`, after `real` has resolved their symbolic links.
 */
function urlIssues(path: string[], url: string, data: string, real: typeof realPath): PlainIssue[] {
  const fault = bucketUrlFault(url);
  if (fault !== undefined) {
    return [{ path, message: `${JSON.stringify(redactedUrl(url))} can't be used: ${fault}` }];
  }
  if (!isFolder(url)) return [];
  const folder = fileURLToPath(url);
  if (!overlap(real(data), real(resolve(folder)))) return [];
  const message = `${folder} overlaps with dataDirectory (${data}); use a directory outside of it`;
  return [{ path, message }];
}

/**
 * Returns the mistakes under `bootstrap.from`: more than one of `slot`, `time` and `backup`, a
 * missing `url`, and `member` outside Kubernetes.
 */
function bootstrapIssues({ bootstrap: { from }, backup, election }: Config): PlainIssue[] {
  if (from === undefined) return [];
  const issues: PlainIssue[] = [];
  const refuse = (key: string, message: string): void => {
    issues.push({ path: ["bootstrap", "from", key], message });
  };

  const [first, ...others] = (["slot", "time", "backup"] as const).filter(
    (key) => from[key] !== undefined,
  );
  for (const key of others) {
    refuse(key, `can't be combined with bootstrap.from.${first}; leave one of them out`);
  }

  const hasStore = Object.values(storeSettingsOf(from)).some((value) => value !== undefined);
  if (from.url === undefined && (hasStore || backup === undefined)) {
    const when = hasStore
      ? "if bootstrap.from has store settings, such as a region or an endpoint"
      : "without backup.bucket";
    refuse("url", `is required ${when}`);
  }

  // Without a Lease, nothing shows that there has already been a cluster, so this setting could
  // initialize a second one.
  if (from.member !== undefined && election.type !== "Lease") {
    refuse(
      "member",
      "is only for pods; leave it out, and run `metamaster bootstrap` on that machine",
    );
  }
  return issues;
}

/** Returns whether two paths are the same, or one is inside the other. */
function overlap(a: string, b: string): boolean {
  return isWithin(a, b) || isWithin(b, a);
}
