import { readlinkSync } from "node:fs";
import { errnoOf } from "../../base/system/node-file-errors.ts";
import { socketsOf } from "./descriptors.ts";
import { tcpSockets, unixSockets } from "./sockets.ts";

/** Whether one of these processes listens on a TCP port or a Unix socket. Undefined: unknown. */
export function anyListens(pids: readonly number[]): boolean | undefined {
  const inodes = new Set(pids.flatMap((pid) => socketsOf(pid)));
  const listeners = [
    ...tcpSockets({ onlyListeners: true }),
    ...unixSockets().filter(({ isListening }) => isListening),
  ];
  if (listeners.some(({ inode }) => inodes.has(inode))) return true;
  return pids.some(isHidden) ? undefined : false;
}

/**
 * Whether one of these processes has accepted a connection that is still open. Undefined: unknown.
 */
export function anyHasClient(pids: readonly number[]): boolean | undefined {
  const inodes = new Set(pids.flatMap((pid) => socketsOf(pid)));
  const tcp = tcpSockets().filter(({ inode }) => inodes.has(inode));
  const ports = new Set(tcp.filter(({ state }) => state === "Listen").map(({ port }) => port));
  const hasClient =
    tcp.some(({ state, port }) => state !== "Listen" && ports.has(port)) ||
    unixSockets().some(({ inode, isListening }) => !isListening && inodes.has(inode));
  if (hasClient) return true;
  return pids.some(isHidden) ? undefined : false;
}

/** Whether a process exists, but this one may not read its open files. */
function isHidden(pid: number): boolean {
  try {
    readlinkSync(`/proc/${pid}/cwd`);
    return false;
  } catch (error) {
    return errnoOf(error) === "EACCES";
  }
}
