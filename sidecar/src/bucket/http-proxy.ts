import { MetaMasterError } from "../base/errors.ts";

const PROXY_NAMES = ["HTTP_PROXY", "http_proxy", "HTTPS_PROXY", "https_proxy"];
/**
 * The hosts that no proxy can reach: this machine, and the metadata services with its credentials.
 */
const DIRECT = [
  "localhost",
  "127.0.0.1",
  "::1",
  "169.254.169.254",
  "169.254.170.2",
  "169.254.170.23",
  "metadata.google.internal",
  "metadata.google.internal.",
];
/** The time limit for a tunnel through the proxy. Node can't abort a request that waits for one. */
const TUNNEL_MS = 30_000;

/** The options that make Node's HTTP agents use a proxy. */
export interface ProxyOptions {
  readonly proxyEnv?: NodeJS.ProcessEnv;
  readonly timeout?: number;
}

/**
 * Returns the agent options that make connections to a store obey `HTTP_PROXY`, `HTTPS_PROXY` and
 * `NO_PROXY`. They are empty if no proxy is set. Throws `ConfigInvalid` if a proxy can't be used.
 *
 * With a proxy, it also adds localhost and the metadata services to `NO_PROXY` in `environment`
 * itself, because the libraries of Google and Azure read that variable when they get a token.
 */
export function useProxy(environment: NodeJS.ProcessEnv): ProxyOptions {
  const names = PROXY_NAMES.filter((name) => (environment[name] ?? "") !== "");
  if (names.length === 0) return {};
  for (const name of names) checkProxy(name, environment[name] ?? "");

  const given = `${environment["NO_PROXY"] ?? ""},${environment["no_proxy"] ?? ""}`;
  const hosts = given.split(/[,\s]+/).filter((host) => host !== "");
  const direct = hosts.includes("*") ? "*" : [...new Set([...hosts, ...DIRECT])].join(",");
  Object.assign(environment, { NO_PROXY: direct, no_proxy: direct });
  return { proxyEnv: environment, timeout: TUNNEL_MS };
}

/**
 * Throws `ConfigInvalid` if `url` is not an HTTP(S) URL, or if this version of Node has no proxy
 * support. Node would silently ignore the proxy. The error doesn't quote the URL, which may contain
 * a password.
 */
function checkProxy(name: string, url: string): void {
  if (!/^https?:\/\/\S+$/.test(url) || !URL.canParse(url)) {
    throw new MetaMasterError("ConfigInvalid", `${name} is not the URL of an HTTP proxy.`, {
      hint: "Use http://host:port or http://user:password@host:port.",
    });
  }
  if (!process.allowedNodeEnvironmentFlags.has("--use-env-proxy")) {
    throw new MetaMasterError("ConfigInvalid", `Node.js ${process.version} can't use ${name}.`, {
      hint: "Use Node.js 24.5 or later, or remove the variable.",
    });
  }
}
