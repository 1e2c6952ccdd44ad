import { isIPv4, SocketAddress } from "node:net";

/** Parsers for the socket tables in /proc/net. */

const TCP_LISTEN = "0A";
const UNIX_ACCEPTS = "00010000";

export interface TcpSocket {
  readonly host: string;
  readonly port: number;
  readonly remotePort: number;
  /** Both ends have the same address. */
  readonly isLocal: boolean;
  readonly isListening: boolean;
  /** "0" once the connection is closed. The kernel lists it for another minute. */
  readonly inode: string;
}

export interface UnixSocket {
  readonly path: string;
  readonly isListening: boolean;
  readonly inode: string;
}

/** /proc/net/tcp or /proc/net/tcp6 */
export function parseTcpSockets(text: string): TcpSocket[] {
  return rowsOf(text).map(([, local = "", remote = "", state, ...rest]) => {
    const [[host = "", port = ""], [remoteHost, remotePort = ""]] = [
      local.split(":"),
      remote.split(":"),
    ];
    return {
      host: hostOf(host),
      port: parseInt(port, 16),
      remotePort: parseInt(remotePort, 16),
      isLocal: host === remoteHost,
      isListening: state === TCP_LISTEN,
      inode: rest[5] ?? "0",
    };
  });
}

/** /proc/net/unix. Only a listener and the connections that it has accepted have a path. */
export function parseUnixSockets(text: string): UnixSocket[] {
  return rowsOf(text)
    .filter((row) => row.length > 7)
    .map((row) => ({
      path: row.slice(7).join(" "),
      isListening: row[3] === UNIX_ACCEPTS,
      inode: row[6] ?? "0",
    }));
}

function rowsOf(text: string): string[][] {
  const lines = text.split("\n").slice(1);
  return lines.filter((line) => line !== "").map((line) => line.trim().split(/\s+/));
}

/** Words of four bytes, little-endian. */
function hostOf(hex: string): string {
  const bytes = Buffer.from(hex, "hex").swap32();
  if (bytes.length === 4) return bytes.join(".");
  const long = bytes.toString("hex").replaceAll(/(.{4})(?!$)/g, "$1:");
  const { address } = new SocketAddress({ address: long, family: "ipv6" });
  const mapped = address.replace(/^::ffff:/, "");
  return isIPv4(mapped) ? mapped : address;
}
