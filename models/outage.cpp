// Model of the old primary's head start (docs/protocol.md, rule 31): after an outage that both
// members share, does the standby ever go before a primary that has survived? With -DPROTECTED,
// the master acknowledges only durable writes. Its successor then may go first, and must not wait
// for a lost primary. writes.cpp shows that this loses no write, because it has no head start.
//   g++ -O2 -std=c++20 -DLEASE=15 -DGRANT=5 -DRETRY=10 outage.cpp -o outage && ./outage [rule]
//
// All times are ticks. An outage cuts the bucket, or also the connection to the successor. It may
// last for any time, and may come again once the primary leads. After its end, each member's next
// request succeeds within RETRY. Requests take no time. With GRANT=0 there is no successor.
#include <algorithm>
#include <cstdint>
#include <string>
using u8 = uint8_t;

static std::string broken;
#define BROKEN(rule) ([] { static const bool is = broken == rule; return is; }())

constexpr int stopAfter = LEASE * 2 / 3, heartbeatAfter = LEASE / 3;
constexpr int gap = GRANT ? std::min(LEASE / 3, GRANT / 2) : LEASE / 3;

#ifdef PROTECTED
constexpr bool needsHeadStart = GRANT == 0;
#else
constexpr bool needsHeadStart = true;
#endif

enum Outage : u8 { none, bucket, network };
enum Role : u8 { leads, stopped, lost };
struct State {
  u8 outage, hasTakenOver;
  u8 role, sinceEntry, sinceGrant, primaryRetry;  // the primary
  u8 isUnread, quiet, silent, isNamed;            // the standby: ticks without an entry or a ping
  u8 sinceAnswer, standbyRetry, headStart, wasVacant;
};

static void countUpTo(u8& ticks, int max) { ticks += ticks < max; }

static void poll(State& s) {
  const int length = BROKEN("short-head-start") ? RETRY - 1 : RETRY + LEASE;
  if (s.sinceAnswer > gap && !s.wasVacant && !BROKEN("counts-outage")) s.headStart = u8(length);
  s.sinceAnswer = 0;
  if (s.isUnread) s.isUnread = s.quiet = 0;
  s.wasVacant = s.quiet >= LEASE;
  const bool mayRelease = s.isNamed && s.silent == GRANT;
  if (mayRelease && BROKEN("successor-races")) s.hasTakenOver = 1;
  const bool yields = s.headStart && (needsHeadStart || BROKEN("successor-waits"));
  if ((s.wasVacant || mayRelease) && !yields) s.hasTakenOver = 1;
}

static void passTime(State& s) {
  countUpTo(s.sinceEntry, LEASE), countUpTo(s.quiet, LEASE), countUpTo(s.sinceAnswer, gap + 1);
  countUpTo(s.sinceGrant, GRANT), countUpTo(s.silent, GRANT);
  const bool isGrantOver = s.isNamed && 3 * (s.sinceGrant + 1) > 2 * GRANT;
  if (s.role == leads && (s.sinceEntry >= stopAfter || isGrantOver)) s.role = stopped;
  if (s.role == leads && s.outage != network) s.sinceGrant = s.silent = 0;
  const bool isPinged = s.isNamed && s.role == leads && s.outage != network;
  if (isPinged && (s.headStart < LEASE || BROKEN("trusts-any-ping"))) s.headStart = 0;
  s.headStart -= s.headStart > 0 && s.sinceAnswer <= gap;
  if (s.outage) return;
  // A request that has failed before is the only reason to wait, and it ends with time.
  s.primaryRetry -= s.primaryRetry > 0, s.standbyRetry -= s.standbyRetry > 0;
  if (!s.standbyRetry) poll(s);
  if (s.primaryRetry || s.role == lost || s.hasTakenOver) return;
  // A heartbeat, or the claim of its own epoch.
  if (s.role == leads && s.sinceEntry < heartbeatAfter) return;
  s.role = leads, s.sinceEntry = s.sinceGrant = s.silent = 0, s.isUnread = 1;
}

template <class Next> static void steps(const State& s, Next next) {
  const auto step = [&](const char* name, int value, auto change) {
    State t = s;
    change(t);
    next(t, name, 0, value);
  };
  if (s.hasTakenOver) return;
  step("(time passes)", -1, passTime);
  if (s.role != lost) step("is lost", -1, [](State& t) { t.role = lost; });
  if (!s.outage && s.role == leads && !s.isUnread && !s.primaryRetry && !s.standbyRetry) {
    step("(the bucket is away)", -1, [](State& t) { t.outage = bucket; });
    step("(the network is away)", -1, [](State& t) { t.outage = network; });
  }
  if (!s.outage) return;
  // A member's pauses grow with the outage.
  const int longest = s.sinceAnswer > gap ? RETRY : std::min<int>(s.sinceAnswer, 1);
  for (int ticks = 0; ticks <= longest; ticks++)
    for (int ofStandby : {0, longest})
      step("(the outage ends) tries again after", ticks, [&](State& t) {
        t.outage = none, t.primaryRetry = u8(ticks), t.standbyRetry = u8(ofStandby);
      });
}

static void simplify(State&) {}
static const char* fault(const State& s);
#include "explore.h"

static bool takesOverInTime(State s) {
  const int limit = needsHeadStart ? 2 * (RETRY + LEASE) : std::max(GRANT, RETRY);
  for (int tick = 0; tick <= limit && !s.hasTakenOver; tick++)
    act(s, 0, "(time passes)");
  return s.hasTakenOver;
}

static const char* fault(const State& s) {
  if (needsHeadStart && s.hasTakenOver && s.role != lost)
    return "THE STANDBY GOES BEFORE THE OLD PRIMARY";
  if (s.role == lost && !s.outage && !takesOverInTime(s)) return "NO MEMBER TAKES OVER IN TIME";
  return nullptr;
}

int main(int argc, char** argv) {
  if (argc > 1) broken = argv[1];
  State first{};
  first.isNamed = GRANT > 0;
  const auto yields = [](const State& s) { return s.headStart && s.wasVacant; };
  return Explorer().run(first, yields, "in which the standby only waits for the head start");
}
