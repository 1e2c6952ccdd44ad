import { closeSync, openSync, readSync } from "node:fs";
import { isSystemError } from "../master/process-group.ts";

/** A line of /proc/net/tcp in the state LISTEN: its address, its port and its accept queue. */
const LISTENER = /^\s*\d+: ([0-9A-F]+):([0-9A-F]{4}) [0-9A-F]+:0000 0A \w+:([0-9A-F]+) /gm;
/** ESTABLISHED or CLOSE_WAIT, and without an inode, which it gets when it is accepted. */
const UNACCEPTED = /^\s*\d+: (\w+:([0-9A-F]{4}) \w+:\w+) 0[18] \S+ \S+ \w+ +\d+ +\d+ 0 /gm;
/** The kernel lists the listeners first. */
const CONNECTION = /^\s*\d+: \S+ \S+ (?!0A)\w\w /m;
/** 127.x.x.x, also mapped to IPv6, and ::1. Each word has the machine's byte order. */
const LOOPBACK = /^((0{16}FFFF0000)?[0-9A-F]{6}7F|0{24}01000000)$/;
/** A shorter queue may have been emptied between two reads. */
const RESET_MIN = 16;
const PAGE_BYTES = 4096;
/** About 7,000 sockets. The member's thread waits for the kernel while it reads them. */
const TABLE_BYTES_MAX = 1 << 20;

export interface Sockets {
  /** The TCP ports on which other pods can reach a process of this pod. */
  readonly ports: readonly number[];
  /**
   * The local port of each connection that no process has accepted yet, by a key that stays while
   * it waits.
   */
  readonly unaccepted: ReadonlyMap<string, number>;
}

/**
 * Asks the kernel and opens no connection, which a master may log or count as an error. `proxied`:
 * ports that the sidecar forwards to over loopback. Undefined: the kernel doesn't list its sockets,
 * as in some sandboxes.
 */
export function readSockets(proxied: readonly number[]): Sockets | undefined {
  const listeners = [...tables(CONNECTION).matchAll(LISTENER)];
  // The sidecar itself listens.
  if (listeners.length === 0) return undefined;
  const reachable = listeners.filter(
    ([, address = "", port]) => !LOOPBACK.test(address) || proxied.includes(hex(port)),
  );
  const queues = reachable.filter(([, , , length]) => hex(length) > 0);
  const waiting = queues.length === 0 ? [] : [...tables().matchAll(UNACCEPTED)];
  // A connection that its client has reset is not listed, but keeps its place in the queue.
  const reset = queues.filter(
    ([, , port, length]) => hex(length) >= RESET_MIN && !waiting.some((each) => each[2] === port),
  );
  return {
    ports: [...new Set(reachable.map(([, , port]) => hex(port)))].toSorted((a, b) => a - b),
    unaccepted: new Map([
      ...waiting.map(([, addresses = "", port]) => [addresses, hex(port)] as const),
      ...reset.map(([, , port, length]) => [`${port} ${length}`, hex(port)] as const),
    ]),
  };
}

function hex(text = ""): number {
  return Number.parseInt(text, 16);
}

function tables(until?: RegExp): string {
  return `${table("tcp", until)}\n${table("tcp6", until)}`;
}

/** Reads up to the page that matches `until`. */
function table(name: string, until: RegExp | undefined): string {
  let fd: number;
  try {
    fd = openSync(`/proc/net/${name}`, "r");
  } catch (error) {
    if (isSystemError(error, "ENOENT") || isSystemError(error, "EACCES")) return "";
    throw error;
  }
  try {
    const buffer = Buffer.allocUnsafe(PAGE_BYTES);
    let [text, page] = ["", ""];
    do {
      page = buffer.toString("latin1", 0, readSync(fd, buffer));
      text += page;
    } while (page !== "" && until?.test(page) !== true && text.length < TABLE_BYTES_MAX);
    return text;
  } finally {
    closeSync(fd);
  }
}
