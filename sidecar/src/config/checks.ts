import { dirname, relative, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { excludedBy, globFault } from "../base/glob.ts";
import { bucketUrlFault, redactedUrl } from "../bucket/bucket-url.ts";
import { EVERYWHERE, isLoopback, type Address } from "./address.ts";
import type { Config } from "./config-schema.ts";
import type { PlainIssue } from "./problems.ts";
import { realPath } from "./real-path.ts";
import { formatDuration } from "./units.ts";

/**
 * Finds mistakes that involve more than one setting. Relative paths start from the directory of the
 * configuration's `file`.
 */
export function crossCheck(config: Config, file: string): PlainIssue[] {
  const base = dirname(file);
  return [
    ...fileIssues(config, file),
    ...healthIssues(config),
    ...bucketIssues(config, base),
    ...bootstrapIssues(config),
    ...electionIssues(config),
    ...durabilityIssues(config),
    ...httpIssues(config),
  ];
}

/** Valid settings with a consequence that the user may not expect. */
export function configWarnings({ health }: Config): string[] {
  const warnings: string[] = [];
  if (health.exec === undefined && health.http === undefined && health.tcp === undefined) {
    warnings.push(
      "No health check is configured: a master that hangs is not noticed while its process runs.",
    );
  }
  return warnings;
}

function httpIssues({ http }: Config): PlainIssue[] {
  const issues: PlainIssue[] = [];
  if (!isLoopback(http.address.host)) {
    const message =
      "must be a loopback address, because it accepts changes; set http.remoteAddress to let other machines read status and metrics";
    issues.push({ path: ["http", "address"], message });
  }
  if (http.tlsDirectory !== undefined && http.remoteAddress === undefined)
    issues.push({
      path: ["http", "tlsDirectory"],
      message: "has no effect without http.remoteAddress; set the address, or leave it out",
    });
  return issues;
}

function fileIssues(config: Config, file: string): PlainIssue[] {
  const { exclude, databases, bucket, http } = config;
  const invalid = exclude.flatMap((pattern, index) => {
    const fault = globFault(pattern);
    return fault === undefined
      ? []
      : [{ path: ["exclude", index], message: `"${pattern}": ${fault}` }];
  });
  if (invalid.length > 0) return invalid;
  const isExcluded = excludedBy(exclude);
  const issues: PlainIssue[] = databases.flatMap((path, index) => {
    const message = path.split("/").some((name) => ["", ".", ".."].includes(name))
      ? `expected a plain path below dataDirectory, like "store/db", found "${path}"`
      : isExcluded(path)
        ? `"${path}" is excluded`
        : databases.indexOf(path) < index && `"${path}" is listed twice`;
    return message === false ? [] : [{ path: ["databases", index], message }];
  });
  // Another member's copy would replace these, and keys don't belong in the bucket.
  const data = realPath(resolve(dirname(file), config.dataDirectory));
  const own = [
    file,
    bucket.credentialsDirectory,
    bucket.encryptionKeysDirectory,
    http.tlsDirectory,
  ];
  for (const path of own.flatMap((each) => each ?? [])) {
    const local = realPath(resolve(dirname(file), path));
    if (!isWithin(data, local) || isExcluded(relative(data, local))) continue;
    const message = `contains ${local}, which must not be replicated; move it, or add it to exclude`;
    issues.push({ path: ["dataDirectory"], message });
  }
  return issues;
}

function durabilityIssues({ durability, proxy }: Config): PlainIssue[] {
  if (durability === "OnReply" && proxy.length === 0) {
    const message =
      "`OnReply` needs proxy[0].listen for the clients and proxy[0].master for the master (or --listen and --master-port)";
    return [{ path: ["durability"], message }];
  }
  if (durability !== "OnReply" && proxy.length > 0)
    return [{ path: ["proxy"], message: "has no effect without `durability: OnReply`" }];
  // The proxy would pass each client on to itself.
  const loop = proxy.find(({ listen, master }) => isReachedAt(listen, master));
  if (loop === undefined) return [];
  const message = `clients connect to port ${loop.listen.port}, so the master needs another port`;
  return [{ path: ["proxy"], message }];
}

function isReachedAt(listen: Address, { host, port }: Address): boolean {
  const coversLoopback = [EVERYWHERE, "0.0.0.0", "::", "localhost"].includes(listen.host);
  return listen.port === port && (listen.host === host || (coversLoopback && isLoopback(host)));
}

function healthIssues({ health }: Config): PlainIssue[] {
  const given = (["exec", "http", "tcp"] as const).filter((kind) => health[kind] !== undefined);
  return given.slice(1).map((kind) => ({
    path: ["health", kind],
    message: `can't be combined with health.${given[0]}; leave one of them out`,
  }));
}

function electionIssues({ cluster, election: { type, lease } }: Config): PlainIssue[] {
  if (type === "Log") return [];
  const issues: PlainIssue[] = [];
  // Kubernetes stores a Lease's duration in seconds.
  if (lease % 1000 !== 0) {
    const message = `expected whole seconds with election.type Lease, found ${formatDuration(lease)}`;
    issues.push({ path: ["election", "lease"], message });
  }
  if (!isKubernetesName(cluster)) {
    const message = `expected lower-case letters, digits, '-' or '.' with election.type Lease, found "${cluster}"`;
    issues.push({ path: ["cluster"], message });
  }
  return issues;
}

/** A DNS subdomain. */
function isKubernetesName(value: string): boolean {
  return /^[a-z0-9]([a-z0-9-]*[a-z0-9])?(\.[a-z0-9]([a-z0-9-]*[a-z0-9])?)*$/.test(value);
}

function bucketIssues({ bucket, dataDirectory }: Config, base: string): PlainIssue[] {
  // A restore empties the data directory.
  const data = resolve(base, dataDirectory);
  const issues = urlIssues(["bucket", "url"], bucket.url, data);
  if (issues.length > 0) return issues;
  const fault = bucket.originalUrl === undefined ? undefined : bucketUrlFault(bucket.originalUrl);
  if (fault !== undefined)
    return [{ path: ["bucket", "originalUrl"], message: `can't be used: ${fault}` }];
  if (isFolder(bucket.url) && bucket.credentialsDirectory !== undefined) {
    const message = "a file:// bucket takes no credentials; leave it out";
    return [{ path: ["bucket", "credentialsDirectory"], message }];
  }
  return [];
}

function isFolder(url: string): boolean {
  return new URL(url).protocol === "file:";
}

function urlIssues(path: string[], url: string, data: string): PlainIssue[] {
  const fault = bucketUrlFault(url);
  if (fault !== undefined)
    return [{ path, message: `${JSON.stringify(redactedUrl(url))} can't be used: ${fault}` }];
  if (!isFolder(url)) return [];
  const folder = fileURLToPath(url);
  if (!overlap(data, folder)) return [];
  const message = `${folder} overlaps with dataDirectory (${data}); use a directory outside of it`;
  return [{ path, message }];
}

function bootstrapIssues({ bootstrap, bootstrapFrom, bucket }: Config): PlainIssue[] {
  if (bootstrapFrom === undefined) return [];
  const { url } = bootstrapFrom;
  const messages: string[] = [];
  const fault = bucketUrlFault(url);
  if (fault !== undefined)
    messages.push(`${JSON.stringify(redactedUrl(url))} can't be used: ${fault}`);
  if (overlap(bucket.url.replace(/\/+$/, ""), url.replace(/\/+$/, "")))
    messages.push("overlaps with bucket.url; use the prefix of another cluster");
  if (new URL(bucket.url).protocol !== new URL(url).protocol)
    messages.push("expected the same kind of store as bucket.url");
  if (bootstrap === "Adopt") messages.push("can't be combined with bootstrap: Adopt");
  return messages.map((message) => ({ path: ["bootstrapFrom", "url"], message }));
}

function overlap(a: string, b: string): boolean {
  return isWithin(a, b) || isWithin(b, a);
}

function isWithin(parent: string, child: string): boolean {
  return `${child}/`.startsWith(parent.endsWith("/") ? parent : `${parent}/`);
}
