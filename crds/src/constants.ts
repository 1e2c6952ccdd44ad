export const KIND = "MetaMasterCluster";
export const PLURAL = "metamasterclusters";
export const SHORT_NAME = "mmc";
/** Leaves room for the suffixes of pods and Services, whose names are DNS labels of 63 characters. */
export const NAME_MAX = 40;

/** Name of the sidecar's container, which the operator adds to every pod. */
export const SIDECAR_CONTAINER = "metamaster";
/** Name of the watchdog's container: it stops the master when the sidecar can't. */
export const WATCHDOG_CONTAINER = "metamaster-watchdog";
/** Name of each member's data volume. */
export const DATA_VOLUME = "data";
export const MEMBERS_MAX = 99;
/** Standbys connect to the primary's sidecar here, so that one can be its successor. */
export const PEER_PORT = 8399;
/** The sidecar's read-only HTTP API on the pod's address. */
export const HTTP_PORT = 8400;
/** The HTTP API for the master and the command line, on the pod's loopback address. */
export const LOCAL_HTTP_PORT = 8401;
/** With `durability: OnReply`, clients reach the master's first TCP port through this one. */
export const PROXY_PORT_FIRST = 8402;
/** A label of the pod lists these ports, and a label has at most 63 characters. */
export const PROXIED_PORTS_MAX = 10;
/** The sidecar's ports are those from `PEER_PORT` to this one. */
export const SIDECAR_PORT_LAST = PROXY_PORT_FIRST + PROXIED_PORTS_MAX - 1;
