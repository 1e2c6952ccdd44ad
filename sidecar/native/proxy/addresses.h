/*
 * Many masters trust a client that connects from a loopback address. So the proxy connects from
 * such an address only for a local client, both to the master and to another member's proxy.
 */
#pragma once
#include <arpa/inet.h>
#include <ifaddrs.h>
#include <string.h>
#include <sys/socket.h>

#include "clock.h"

/* How long `bind_to_substitute` reuses an address. The machine may lose it at any time. */
enum { SUBSTITUTE_MS = 1000 };

/* An IPv4 or IPv6 address with a port. */
union address {
  struct sockaddr any;
  struct sockaddr_in ipv4;
  struct sockaddr_in6 ipv6;
};

/* An address of this machine that stands for remote clients, and until when it may be reused. */
struct substitute {
  union address address;
  int64_t until_ms;
};

/* Where a client comes from. */
struct origin {
  /* The address from which the master should see this client connect. */
  union address source;
  /* The client is on this machine: it has connected from loopback to loopback. */
  char is_local;
};

/* Turns an IPv4 address in IPv6's form (::ffff:a.b.c.d) into a plain IPv4 address. */
static void unmap_address(union address *address) {
  if (address->any.sa_family != AF_INET6 || !IN6_IS_ADDR_V4MAPPED(&address->ipv6.sin6_addr)) return;
  struct sockaddr_in ipv4 = {.sin_family = AF_INET, .sin_port = address->ipv6.sin6_port};
  memcpy(&ipv4.sin_addr, address->ipv6.sin6_addr.s6_addr + 12, sizeof ipv4.sin_addr);
  address->ipv4 = ipv4;
}

/* Returns whether this is a loopback address, or 0.0.0.0 or ::, which the kernel treats as one. */
static int is_loopback(const union address *address) {
  if (address->any.sa_family == AF_INET) {
    const uint32_t ip = ntohl(address->ipv4.sin_addr.s_addr);
    return ip >> 24 == IN_LOOPBACKNET || ip == INADDR_ANY;
  }
  const struct in6_addr *ip = &address->ipv6.sin6_addr;
  return IN6_IS_ADDR_LOOPBACK(ip) || IN6_IS_ADDR_UNSPECIFIED(ip);
}

/*
 * Binds a socket of this family to an IP address of this machine, and returns whether that worked.
 * Refuses the addresses that can't stand for a remote client: loopback, and those that are valid on
 * one link only, from which loopback can't be reached.
 */
static int bind_as_remote(int file, sa_family_t family, union address source) {
  if (source.any.sa_family != family || is_loopback(&source)) return 0;
  if (family == AF_INET6 && IN6_IS_ADDR_LINKLOCAL(&source.ipv6.sin6_addr)) return 0;
  /* IPv6 has the port in the same place. */
  source.ipv4.sin_port = 0;
  return bind(file, &source.any, sizeof source) == 0;
}

/*
 * Binds a socket to any address of this machine that can stand for a remote client, and returns
 * whether there is one. It remembers that address, because listing all of them is slow.
 */
static int bind_to_substitute(int file, sa_family_t family) {
  static struct substitute last_ipv4, last_ipv6;
  struct substitute *last = family == AF_INET ? &last_ipv4 : &last_ipv6;
  if (now_ms() < last->until_ms && bind_as_remote(file, family, last->address)) return 1;

  /* The listing needs a descriptor of its own, and the last one may just have been taken. */
  struct ifaddrs *all;
  if (getifaddrs(&all) < 0) return bind_as_remote(file, family, last->address);

  last->until_ms = now_ms() + SUBSTITUTE_MS;
  int is_bound = 0;
  for (const struct ifaddrs *each = all; each && !is_bound; each = each->ifa_next) {
    if (!each->ifa_addr || each->ifa_addr->sa_family != family) continue;
    const size_t size = family == AF_INET ? sizeof last->address.ipv4 : sizeof last->address.ipv6;
    memcpy(&last->address, each->ifa_addr, size);
    is_bound = bind_as_remote(file, family, last->address);
  }
  freeifaddrs(all);
  return is_bound;
}

/*
 * Chooses the address from which the socket connects to `master`. Returns false if the master
 * would take a remote client for a local one, and then the socket must not be connected.
 *
 * A local client keeps its own address. A remote client gets the address that it has dialed. If
 * that is of the other family or otherwise unusable, it gets another address of this machine.
 */
static int bind_source(int file, const struct origin *client, const union address *master) {
  /* The kernel chooses a loopback source only for a loopback destination. */
  if (!is_loopback(master)) return 1;

  /* Leave the port to `connect`, which can share one port among several destinations. */
  setsockopt(file, IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT, &(int){1}, sizeof(int));
  const sa_family_t family = master->any.sa_family;
  if (!client->is_local) {
    return bind_as_remote(file, family, client->source) || bind_to_substitute(file, family);
  }

  union address source = client->source;
  source.ipv4.sin_port = 0;
  /* If this fails, the kernel chooses another loopback address. */
  if (source.any.sa_family == family) (void)bind(file, &source.any, sizeof source);
  return 1;
}

/*
 * Returns the origin of the client at this socket. A client is remote if either end is not
 * loopback: a service mesh passes remote clients on from 127.0.0.6 to the pod's address, and a
 * firewall rule can redirect them to 127.0.0.1.
 */
static struct origin origin_of(int file, union address peer) {
  union address dialed = {0};
  getsockname(file, &dialed.any, &(socklen_t){sizeof dialed});
  unmap_address(&dialed);
  unmap_address(&peer);
  const int is_local =
      dialed.any.sa_family != AF_UNSPEC && is_loopback(&dialed) && is_loopback(&peer);
  return (struct origin){is_local ? peer : dialed, is_local};
}

/* Sets `address` from the text of an IP address and a port. Returns whether the text is valid. */
static int parse_address(union address *address, const char *ip, int port) {
  address->ipv4 = (struct sockaddr_in){.sin_family = AF_INET, .sin_port = htons(port)};
  if (inet_pton(AF_INET, ip, &address->ipv4.sin_addr) == 1) return 1;

  address->ipv6 = (struct sockaddr_in6){.sin6_family = AF_INET6, .sin6_port = htons(port)};
  if (inet_pton(AF_INET6, ip, &address->ipv6.sin6_addr) != 1) return 0;
  unmap_address(address);
  return 1;
}
