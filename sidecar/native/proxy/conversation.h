/*
 * Finds a quiet moment at which a connection can be closed, without knowing its protocol. All that
 * the proxy sees is who has spoken last, and when.
 */
#pragma once
#include <stdint.h>

enum {
  /* A client that leaves a reply unanswered for this long is not in the middle of a transaction. */
  IDLE_MS = 100,
  /* A master that adds nothing to a reply for this long has probably finished it. */
  REPLY_END_MS = 10,
  /* A reply that has paused before is over only after this many times its longest pause. */
  PAUSE_FACTOR = 10,
  /* A younger connection may be meant for one request, and then ends by itself. */
  YOUNG_MS = 500,
};

/* All times are those of `now_ms`. */
struct conversation {
  int64_t begun_ms;
  /* When the master last sent bytes, and when the client last got some. */
  int64_t replied_ms, delivered_ms;
  /* The longest pause of the master since the client's last bytes. */
  int64_t pause_ms;
  /* How many requests the client has begun, up to 2. Bytes after a reply begin a new one. */
  char requests;
  enum { NOBODY, CLIENT, MASTER } last_speaker;
};

static void record_request(struct conversation *talk) {
  if (talk->last_speaker != CLIENT && talk->requests < 2) talk->requests++;
  talk->last_speaker = CLIENT;
  talk->pause_ms = 0;
}

static void record_reply(struct conversation *talk, int64_t now) {
  const int64_t pause_ms = talk->last_speaker == MASTER ? now - talk->replied_ms : 0;
  if (pause_ms > talk->pause_ms) talk->pause_ms = pause_ms;
  talk->last_speaker = MASTER;
  talk->replied_ms = now;
}

/* Returns whether the master has answered the client's last bytes, and seems to have finished. */
static int is_answered(const struct conversation *talk, int64_t now) {
  const int64_t silence_ms = now - talk->replied_ms;
  return talk->requests > 0 && talk->last_speaker == MASTER && silence_ms >= REPLY_END_MS &&
         silence_ms >= PAUSE_FACTOR * talk->pause_ms;
}

/* Returns whether the client has had its answer for a while. Nothing may be queued for it. */
static int is_idle(const struct conversation *talk, int64_t now) {
  return is_answered(talk, now) && now - talk->delivered_ms >= IDLE_MS;
}

static int is_young(const struct conversation *talk, int64_t now) {
  return now - talk->begun_ms < YOUNG_MS;
}
