#pragma once
#include <stdint.h>
#include <time.h>

#define NEVER INT64_MAX

/* Returns monotonic milliseconds. Like the sidecar's clock, it also counts a suspend. */
static int64_t now_ms(void) {
  struct timespec now;
  clock_gettime(CLOCK_BOOTTIME, &now);
  return now.tv_sec * 1000LL + now.tv_nsec / 1000000;
}
