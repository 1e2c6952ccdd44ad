/** The host that means "listen on all addresses", both IPv6 and IPv4. */
export const EVERYWHERE = "*";

export interface Address {
  readonly host: string;
  readonly port: number;
}

/**
 * Parses an address of the form `host:port` or `[IPv6]:port`. Returns undefined for anything else,
 * and for a port outside of `minPort` to 65535.
 */
export function parseAddress(text: string, minPort: 0 | 1): Address | undefined {
  const [, bracketed, plain, digits = ""] =
    /^(?:\[([0-9a-fA-F:.]+)\]|([A-Za-z0-9._-]+)):(\d{1,5})$/.exec(text) ?? [];
  const host = bracketed ?? plain;
  const port = Number(digits);
  return host === undefined || port < minPort || port > 65_535 ? undefined : { host, port };
}

/** Parses an address to listen on. Unlike `parseAddress`, it also accepts `*:port`. */
export function parseListenAddress(text: string): Address | undefined {
  const port = /^\*:(\d{1,5})$/.exec(text)?.[1];
  if (port === undefined) return parseAddress(text, 0);
  return Number(port) > 65_535 ? undefined : { host: EVERYWHERE, port: Number(port) };
}

/** Writes an address as `host:port`, with an IPv6 host in brackets. */
export function formatAddress({ host, port }: Address): string {
  return host.includes(":") ? `[${host}]:${port}` : `${host}:${port}`;
}

/** Whether a host name or an IP address is one that only this machine can reach. */
export function isLoopback(host: string): boolean {
  return (
    host === "localhost" ||
    host === "::1" ||
    host === "::ffff:127.0.0.1" ||
    /^127\.\d+\.\d+\.\d+$/.test(host)
  );
}
