/** The kind of the custom resource. */
export const KIND = "MetaMasterCluster";
/** The name of the resource in API paths. */
export const PLURAL = "metamasterclusters";
/** The abbreviation that kubectl accepts for the resource. */
export const SHORT_NAME = "mmc";
/**
 * The maximum length of a cluster's name. Pods and Services add suffixes to it, and their names are
 * DNS labels of at most 63 characters.
 */
export const NAME_MAX = 40;

/** Name of the sidecar's container, which the operator adds to every pod. */
export const SIDECAR_CONTAINER = "metamaster";
/** Name of the watchdog's container: it stops the master when the sidecar can't. */
export const WATCHDOG_CONTAINER = "metamaster-watchdog";
/** Default name of each member's data volume. */
export const DATA_VOLUME = "data";
/** The maximum of `spec.replicas`. */
export const MEMBERS_MAX = 99;
/**
 * The port on which standbys connect to the primary's sidecar, so that one can be its successor.
 */
export const PEER_PORT = 8399;
/** The sidecar's read-only HTTP API on the pod's address. */
export const HTTP_PORT = 8400;
/** The HTTP API for the master and the command line, on the pod's loopback address. */
export const LOCAL_HTTP_PORT = 8401;
/** With `durability: OnReply`, clients reach the master's first TCP port through this one. */
const PROXY_PORT_FIRST = 8402;
/** The last port of the range that is reserved for the sidecar. The first is `PEER_PORT`. */
export const SIDECAR_PORT_LAST = 8411;
/**
 * Proxies beyond the reserved range listen this much higher, because the ports just above that
 * range include popular ones such as 8443.
 */
const FURTHER_PROXIES_OFFSET = 20_000;

/** Returns the port of the proxy for the master's TCP port with this index, counting from 0. */
export function proxyPortAt(index: number): number {
  const port = PROXY_PORT_FIRST + index;
  return port <= SIDECAR_PORT_LAST ? port : port + FURTHER_PROXIES_OFFSET;
}
