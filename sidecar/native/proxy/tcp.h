/* Settings of TCP sockets, and what the kernel knows about their connections. */
#pragma once
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <sys/ioctl.h>
#include <sys/socket.h>

#include "clock.h"

enum {
  /*
   * The master's own keepalive probes only reach the proxy, so the proxy must find lost clients for
   * it. These values end a connection 35 s after its last packet, and let it survive a break of the
   * network of 28 s.
   */
  KEEP_ALIVE_IDLE_S = 5,
  KEEP_ALIVE_INTERVAL_S = 2,
  KEEP_ALIVE_PROBES = 15,
  /* A client that closes its side later than this after its request has stopped waiting. */
  GIVEN_UP_MS = 200,
  /* How long Linux keeps the port of a connection that this side has closed first. */
  TIME_WAIT_MS = 60000,
};

/* Makes `close` send a reset, or else end the stream normally. */
static void set_resets(int file, int resets) {
  const struct linger linger = {resets, 0};
  setsockopt(file, SOL_SOCKET, SO_LINGER, &linger, sizeof linger);
}

static void set_keep_alive(int file) {
  setsockopt(file, SOL_SOCKET, SO_KEEPALIVE, &(int){1}, sizeof(int));
  setsockopt(file, IPPROTO_TCP, TCP_KEEPIDLE, &(int){KEEP_ALIVE_IDLE_S}, sizeof(int));
  setsockopt(file, IPPROTO_TCP, TCP_KEEPINTVL, &(int){KEEP_ALIVE_INTERVAL_S}, sizeof(int));
  setsockopt(file, IPPROTO_TCP, TCP_KEEPCNT, &(int){KEEP_ALIVE_PROBES}, sizeof(int));
}

/* Returns roughly how many more bytes the kernel would take for sending on this socket. */
static size_t send_buffer_room(int file) {
  int size = 0, queued = 0;
  getsockopt(file, SOL_SOCKET, SO_SNDBUF, &size, &(socklen_t){sizeof size});
  /* For a socket, this is SIOCOUTQ (tcp(7)). */
  ioctl(file, TIOCOUTQ, &queued);
  return size > queued ? size - queued : 0;
}

static int has_unread_bytes(int file) {
  int size = 0;
  ioctl(file, FIONREAD, &size);
  return size > 0;
}

static struct tcp_info tcp_info_of(int file) {
  struct tcp_info info = {0};
  getsockopt(file, IPPROTO_TCP, TCP_INFO, &info, &(socklen_t){sizeof info});
  return info;
}

/*
 * Returns whether a client that has got nothing yet has stopped waiting for its reply. One that
 * only marks the end of its request closes its side right after the last byte.
 */
static int has_given_up(int file) {
  const struct tcp_info info = tcp_info_of(file);
  if (info.tcpi_state == TCP_CLOSE) return 1;
  return info.tcpi_state == TCP_CLOSE_WAIT &&
         info.tcpi_last_data_recv >= info.tcpi_last_ack_recv + GIVEN_UP_MS;
}

/* Returns how many local ports there are for connections, or Linux's default if that is unknown. */
static int count_local_ports(void) {
  int first = 32768, last = 60999;
  FILE *range = fopen("/proc/sys/net/ipv4/ip_local_port_range", "re");
  if (!range) return last - first + 1;
  if (fscanf(range, "%d %d", &first, &last) != 2) last = first;
  fclose(range);
  return last - first + 1;
}

/*
 * Returns whether the proxy can afford to close this connection before the master does, and if so
 * counts it. Without TCP timestamps, that blocks the local port for TIME_WAIT_MS. All clients share
 * the proxy's ports, so each such period may use up a quarter of them.
 */
static int try_spend_port(int file) {
  static int64_t period_end_ms;
  static int left;
  if (tcp_info_of(file).tcpi_options & TCPI_OPT_TIMESTAMPS) return 1;
  if (now_ms() >= period_end_ms) {
    period_end_ms = now_ms() + TIME_WAIT_MS;
    left = count_local_ports() / 4;
  }
  if (left == 0) return 0;
  left--;
  return 1;
}
