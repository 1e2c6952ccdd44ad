import { basename } from "node:path";

/** Interpreters and wrappers, which only start another program. */
const LAUNCHER =
  /^(node(js)?|deno|bun|python[\d.]*|java|ruby|perl|(ba|da|z)?sh|env|sudo|nice|exec|taskset|numactl|setpriv|runuser|uv|npm|npx|go|cargo|dotnet)$/;
const SCRIPT = /^[^\s=]+\.([cm]?[jt]s|py|jar|rb|pl|sh|dll)$/;
/** Names that are too common to identify a cluster, such as "data" or "server". */
const GENERIC =
  /^(main|index|app|server|service|master|start|run|entrypoint|s?bin|src|dist|build|target|release|debug|lib|data|db|rocksdb|state|storage|usr|local|opt|var|srv|mnt|tmp|home|root)\d*$/;

/**
 * Derives a default cluster name from the path of the master's program or script, or else from the
 * absolute `dataDirectory`. Falls back to "meta". The name is also valid in Kubernetes.
 */
export function clusterName(
  [program, ...args]: readonly [string, ...string[]],
  dataDirectory: string,
): string {
  const master = LAUNCHER.test(basename(program)) ? args.find((arg) => SCRIPT.test(arg)) : program;
  const parts = [master ?? "", dataDirectory].flatMap((path) => path.split("/").toReversed());
  return parts.map(nameOf).find((name) => name !== "" && !GENERIC.test(name)) ?? "meta";
}

/**
 * Turns a file name into at most 32 lowercase letters, digits and hyphens, or "". It drops the
 * extension, and also a version number, because the cluster outlives the version.
 */
function nameOf(file: string): string {
  const stem = file.toLowerCase().replace(/[-_]v?\d+\.\d.*|\.[a-z]+$/, "");
  return /[a-z](.{0,30}[a-z0-9])?/.exec(stem.replaceAll(/[^a-z0-9]+/g, "-"))?.[0] ?? "";
}
