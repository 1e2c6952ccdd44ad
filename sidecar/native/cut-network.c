/*
 * Cuts a drill's pod off from the network, so that its master can't reach production. It runs as an
 * init container with the capability NET_ADMIN, after the backup has been downloaded.
 *
 *   cut-network POD_IP NODE_IP
 *
 * It takes down every interface except loopback, which works with every network plugin. The
 * containers of the pod can still reach each other, also at the pod's addresses. It exits with 0
 * only after the kernel has reported that no other interface is up.
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <ifaddrs.h>
#include <net/if.h>
#include <netinet/in.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
/* This header must follow those of the C library, whose definitions it would otherwise repeat. */
#include <linux/ipv6.h>

enum { USAGE_ERROR = 64 };

/* Prints why the pod is not isolated and what the user can do, and exits. */
static _Noreturn void refuse(const char *what, const char *detail) {
  fprintf(stderr,
          "The drill's master was not started, because its pod can't be cut off from the network: "
          "%s: %s. Isolate the pod with a NetworkPolicy instead, and then set "
          "spec.backup.drill.network: Open (docs/operations/backups.md#how-a-drill-differs-from-a-member).\n",
          what, detail);
  exit(EXIT_FAILURE);
}

/* Returns a list with an item for each interface, and one for each of its addresses. */
static struct ifaddrs *list_interfaces(void) {
  struct ifaddrs *list;
  if (getifaddrs(&list) != 0) refuse("can't list its interfaces", strerror(errno));
  return list;
}

/* Returns whether an interface has the IPv4 or IPv6 address `text`. */
static bool has_address(const struct ifaddrs *list, const char *text) {
  const int family = strchr(text, ':') ? AF_INET6 : AF_INET;
  struct in6_addr wanted;
  if (inet_pton(family, text, &wanted) != 1) refuse("this is not an IP address", text);

  for (const struct ifaddrs *each = list; each; each = each->ifa_next) {
    if (!each->ifa_addr || each->ifa_addr->sa_family != family) continue;
    const struct sockaddr_in *v4 = (const struct sockaddr_in *)each->ifa_addr;
    const struct sockaddr_in6 *v6 = (const struct sockaddr_in6 *)each->ifa_addr;
    if (family == AF_INET && memcmp(&v4->sin_addr, &wanted, sizeof v4->sin_addr) == 0) return true;
    if (family == AF_INET6 && memcmp(&v6->sin6_addr, &wanted, sizeof wanted) == 0) return true;
  }
  return false;
}

/* Returns whether packets can leave the pod through this interface. */
static bool leads_outside(const struct ifaddrs *item) {
  return (item->ifa_flags & IFF_UP) && !(item->ifa_flags & IFF_LOOPBACK);
}

/* Takes an interface down. `control` is any socket. */
static void take_down(int control, const char *name) {
  struct ifreq request = {0};
  snprintf(request.ifr_name, sizeof request.ifr_name, "%s", name);
  if (ioctl(control, SIOCGIFFLAGS, &request) != 0) refuse(name, strerror(errno));
  request.ifr_flags &= ~IFF_UP;
  if (ioctl(control, SIOCSIFFLAGS, &request) != 0) refuse(name, strerror(errno));
}

/*
 * Gives an IPv6 address of the pod to the loopback interface, because an interface that goes down
 * keeps only its IPv4 addresses. The master may listen on that address.
 */
static void move_to_loopback(const struct sockaddr_in6 *address) {
  if (IN6_IS_ADDR_LINKLOCAL(&address->sin6_addr)) return;
  struct in6_ifreq request = {
      .ifr6_addr = address->sin6_addr, .ifr6_prefixlen = 128, .ifr6_ifindex = if_nametoindex("lo")};
  const int control = socket(AF_INET6, SOCK_DGRAM, 0);
  if (ioctl(control, SIOCSIFADDR, &request) != 0 && errno != EEXIST) {
    refuse("can't keep its IPv6 address", strerror(errno));
  }
}

int main(int count, char **arguments) {
  if (count != 3) {
    fprintf(stderr, "usage: cut-network POD_IP NODE_IP\n");
    return USAGE_ERROR;
  }

  /* In the node's network namespace, this program would disconnect the whole node. */
  const struct ifaddrs *before = list_interfaces();
  if (has_address(before, arguments[2])) refuse("it shares the node's network", arguments[2]);
  if (!has_address(before, arguments[1])) refuse("no interface has its address", arguments[1]);

  const int control = socket(AF_INET, SOCK_DGRAM, 0);
  for (const struct ifaddrs *each = before; each; each = each->ifa_next) {
    if (!leads_outside(each)) continue;
    take_down(control, each->ifa_name);
    if (each->ifa_addr && each->ifa_addr->sa_family == AF_INET6) {
      move_to_loopback((const struct sockaddr_in6 *)each->ifa_addr);
    }
  }

  for (const struct ifaddrs *each = list_interfaces(); each; each = each->ifa_next) {
    if (leads_outside(each)) refuse(each->ifa_name, "it is still up");
  }
  puts("The pod is cut off from the network.");
  return EXIT_SUCCESS;
}
