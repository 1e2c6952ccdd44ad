import type { Catalog } from "./catalog.ts";

/** The reasons for which the proxy of `OnReply` serves no client, in alphabetical order. */
export const proxyErrorCodes = {
  MasterExposed: {
    kind: "invalid",
    meaning:
      "On a machine, the master listens beyond loopback on a port that the proxy protects. Clients could go around the proxy, so the proxy serves no one.",
    remedy:
      "On every member, make the master listen only on 127.0.0.1 or ::1, and put that address in `proxy[N].master`. If clients must reach the master directly, use `durability: OnSync` or `Async` instead.",
  },
  ProxyExhausted: {
    kind: "transient",
    meaning:
      "The proxy has run out of file descriptors, local ports or memory, so new clients wait or are reset.",
    remedy:
      "Each client needs two file descriptors and one local port. Raise the sidecar's limit of open files (`ulimit -Hn`), widen `net.ipv4.ip_local_port_range`, or let the clients use fewer connections.",
  },
  ProxySourceMissing: {
    kind: "invalid",
    meaning:
      "The proxy could connect a remote client to the master only from a loopback address, which many masters trust. It refuses that client instead.",
    remedy:
      "Make the master listen in the address family that its clients use. On a machine, that is 127.0.0.1 for IPv4 or ::1 for IPv6, with the same address in `proxy[N].master`. In a pod with IPv6, let the master listen on `::`.",
  },
} satisfies Catalog;
