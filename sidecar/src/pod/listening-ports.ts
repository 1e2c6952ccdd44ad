import { readFileSync } from "node:fs";
import { isSystemError } from "../master/process-group.ts";

/** A line of /proc/net/tcp in the state LISTEN, with its local address and port. */
const LISTENER = /^\s*\d+: ([0-9A-F]+):([0-9A-F]{4}) [0-9A-F]+:0000 0A /gm;
/** 127.x.x.x, also mapped to IPv6, and ::1. Each word has the machine's byte order. */
const LOOPBACK = /^((0{16}FFFF0000)?[0-9A-F]{6}7F|0{24}01000000)$/;

/**
 * The TCP ports on which other pods can reach a process of this pod. It opens no connection, which
 * a master may log or count as an error. `proxied`: ports that the sidecar forwards to over
 * loopback. Undefined: the kernel doesn't list its sockets, as in some sandboxes.
 */
export function listeningPorts(proxied: readonly number[]): readonly number[] | undefined {
  const listeners = [...`${table("tcp")}${table("tcp6")}`.matchAll(LISTENER)];
  // The sidecar itself listens.
  if (listeners.length === 0) return undefined;
  const ports = listeners.flatMap(([, address = "", hex = ""]) => {
    const port = Number.parseInt(hex, 16);
    return LOOPBACK.test(address) && !proxied.includes(port) ? [] : [port];
  });
  return [...new Set(ports)].toSorted((a, b) => a - b);
}

function table(name: string): string {
  try {
    return readFileSync(`/proc/net/${name}`, "latin1");
  } catch (error) {
    if (isSystemError(error, "ENOENT") || isSystemError(error, "EACCES")) return "";
    throw error;
  }
}
