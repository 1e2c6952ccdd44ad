// Model of the successor (docs/protocol.md, rules 21 to 24 and 33): do two masters ever run?
//   g++ -O2 -std=c++20 -DMEMBERS=2 -DGRANT=1 -DLEASE=2 masters.cpp -o masters && ./masters [rule]
//
// A member may pause for any time, and a message, a write or its answer may arrive late or never.
// Only time passes for all. GRANT and LEASE are durations in ticks; the margin for clock drift and
// for the kill is part of them. With -DINSTANT answers arrive at once, but requests are still late.
// With -DLOG_ONLY there is no Lease. Standbys see each change at once, which shortens their waits.
// A successor is named with tails, or with -DNO_TAILS without. A master runs exactly while
// `runsMaster` holds, so it may pause and continue any number of times. A member without a tail
// (`accept-loss`, or a clone) acts only if the primary has exited, or wouldn't answer its probe.
#include <algorithm>
#include <cstdint>
#include <cstring>
#include <numeric>
#include <string>
using u8 = uint8_t;
constexpr int N = MEMBERS;
constexpr u8 forever = 99, noHolder = 99;
#ifdef LOG_ONLY
constexpr bool hasLease = false;
#else
constexpr bool hasLease = true;
#endif

#ifdef NO_TAILS
constexpr bool hasTails = false;
#else
constexpr bool hasTails = true;
#endif

static std::string broken;
#define BROKEN(rule) ([] { static const bool is = broken == rule; return is; }())

enum Pairing : u8 { alone, joining, paired, leaving };
enum Kind : u8 { none, heartbeat, successorEntry, drop, release, claim, take };

/** `life`: for how long the sender may still rely on it, counted from when it was sent. */
struct Request { u8 kind, life, hasLanded, isAbandoned; };
struct Member {
  u8 isPrimary, isFenced;
  u8 byLease, byLog;                  // time left after its last confirmed write to each store
  u8 pairing, link, byGrant;          // link: 1 + the standby at the other end of its connection
  u8 isSealed;                        // its successor's tail says that it has begun to release
  Request toLog, toLease, ping;
  u8 grantWait;                       // time until its last grant has expired
  // Only for the broken rule "old-release", where a standby falls behind after a release:
  u8 sawRelease, isBehind, logWait;   // 1 + who released; the log has continued; its own wait
};
struct State {
  u8 holder, leaseWait;               // the Lease, and the time until it has expired
  u8 owner, isReleased, logWait;      // the log
  u8 successor;                         // 1 + the member that the log allows to release early
  u8 named[N];                        // the same in the entry that a primary is about to put
  u8 tails, partner[N];               // 1 + whose tail the log names, and each primary has chosen
  Member m[N];
};

static bool runsMaster(const Member& m) {
  const bool needsGrant = m.pairing == paired || (m.pairing == joining && !BROKEN("needs-late")) ||
                          (m.pairing == leaving && !BROKEN("drops-early"));
  const bool areTailsNamed = m.pairing == paired ||
                             (m.pairing == joining && BROKEN("leads-while-naming")) ||
                             (m.pairing == leaving && BROKEN("leads-while-dropping"));
  const bool isGranted = m.byGrant && (m.byGrant != forever || BROKEN("leads-after-goodbye"));
  const bool isLease = hasTails || BROKEN("leads-without-tails");
  if (m.isPrimary && areTailsNamed && isGranted && isLease) return true;
  return m.isPrimary && (m.byLease || m.byLog) && (!needsGrant || m.byGrant);
}

static void passTime(State& s) {
  s.leaseWait -= s.leaseWait > 0, s.logWait -= s.logWait > 0;
  for (Member& m : s.m)
    for (u8* t : {&m.byLease, &m.byLog, &m.byGrant, &m.toLog.life, &m.toLease.life, &m.ping.life,
                  &m.logWait, &m.grantWait})
      if (*t > 0 && *t != forever) --*t;
}

static void close(State& s, int i) {
  for (Member& m : s.m) if (m.link == i + 1) {
    m.link = 0;
    if (!m.ping.hasLanded) m.ping = {};
  }
}

/** The entry names a connection, and member i gives up the right that this has given it. */
static void forget(State& s, int i) {
  if (s.successor == i + 1) s.successor = 0;
  for (u8& named : s.named) if (named == i + 1) named = 0;
}

static void restart(State& s, int i) {
  close(s, i);
  forget(s, i);
  Member next{};
  const bool mayHaveGranted = s.tails == i + 1 || std::count(s.partner, s.partner + N, i + 1);
  if (mayHaveGranted && !BROKEN("forgets-grant")) next.grantWait = GRANT;
  for (int o = 0; o < N; o++)
    if (s.partner[o] == i + 1 && BROKEN("seal-in-memory")) s.m[o].isSealed = 0;
  if (BROKEN("old-release")) next.logWait = LEASE;
  if (!s.m[i].toLog.hasLanded) next.toLog = {s.m[i].toLog.kind, 0, 0, 1};
  if (!s.m[i].toLease.hasLanded) next.toLease = {s.m[i].toLease.kind, 0, 0, 1};
  s.m[i] = next;
}

static void landInLog(State& s, int i) {
  const Kind kind = Kind(s.m[i].toLog.kind);
  for (int o = 0; o < N; o++) {
    Member& m = s.m[o];
    m.isBehind = m.sawRelease > 0, m.isFenced |= m.isPrimary && kind >= release;
    if (o != i && !m.toLog.hasLanded) m.toLog = {};
  }
  s.isReleased = kind == release, s.logWait = LEASE;
  if (kind != heartbeat) s.tails = kind == successorEntry && hasTails ? s.partner[i] : 0;
  if (kind != heartbeat) s.successor = kind == successorEntry ? s.named[i] : 0;
  if (kind == claim) s.owner = u8(i);
  s.m[i].toLog.hasLanded = 1;
}

static void landInLease(State& s, int i) {
  for (int o = 0; o < N; o++) if (o != i && !s.m[o].toLease.hasLanded) s.m[o].toLease = {};
  s.holder = u8(i), s.leaseWait = LEASE, s.m[i].toLease.hasLanded = 1;
}

static void learnFromLog(State& s, int i) {
  Member& m = s.m[i];
  if (m.toLog.kind == claim) m.isPrimary = 1, m.isFenced = s.owner != i || s.isReleased;
  if (m.toLog.kind == successorEntry) m.pairing = paired;
  if (m.toLog.kind == drop) m.pairing = alone;
  if (m.isPrimary) m.byLog = std::max(m.byLog, BROKEN("counts-answers") ? u8(LEASE) : m.toLog.life);
  m.toLog = {};
}

static void learnFromLease(Member& m) {
  m.byLease = std::max(m.byLease, m.toLease.life), m.toLease = {};
}

static void learnOfGrant(Member& m) {
  m.byGrant = std::max(m.byGrant, BROKEN("counts-grants-late") ? u8(GRANT) : m.ping.life);
  m.ping = {};
}

template <class Step> static void primarySteps(const State& s, int i, Step step) {
  const Member& p = s.m[i];
  if (!p.isFenced && !p.toLog.kind) {
    step("appends an entry", -1, [](State&, Member& m) { m.toLog = {heartbeat, LEASE, 0, 0}; });
    if (p.pairing == joining) step("appends the successor entry", -1, [](State&, Member& m) {
      m.toLog = {successorEntry, LEASE, 0, 0};
    });
    if (p.pairing == paired) step("drops its successor", -1, [&](State& t, Member& m) {
      m.pairing = leaving, t.named[i] = 0, m.toLog = {drop, LEASE, 0, 0};
    });
  }
  if (p.link && !p.ping.kind)
    step("pings", -1, [](State&, Member& m) { m.ping = {heartbeat, GRANT, 0, 0}; });
  if (p.ping.kind && !p.ping.hasLanded) step("is granted by", p.link - 1, [&](State& t, Member& m) {
    m.ping.hasLanded = 1, t.m[p.link - 1].grantWait = BROKEN("short-wait") ? GRANT - 1 : GRANT;
  });
  if (p.ping.hasLanded) step("receives the grant", -1, [](State&, Member& m) { learnOfGrant(m); });
  if (p.link) step("gets a goodbye from", p.link - 1, [&](State& t, Member& m) {
    if (!BROKEN("releases-after-goodbye")) forget(t, p.link - 1);
    close(t, p.link - 1), m.byGrant = forever;
  });
}

template <class Step> static void standbySteps(const State& s, int i, Step step) {
  const Member& self = s.m[i];
  if (self.isBehind) step("reads the log", -1, [](State&, Member& m) {
    m.isBehind = 0, m.logWait = LEASE;
  });
  for (int o = 0; o < N; o++) {
    if (s.m[o].isPrimary && s.m[o].pairing == alone) step("connects to", o, [&](State& t, Member&) {
      close(t, i), forget(t, i);
      Member& p = t.m[o];
      p.pairing = joining, p.link = u8(i + 1), t.partner[o] = t.named[o] = u8(i + 1);
    });
    const Member& p = s.m[o];
    const bool isPartner = s.partner[o] == i + 1 || BROKEN("clone-resumes");
    if (p.isPrimary && p.pairing >= joining && isPartner && !p.isSealed && p.byGrant != forever)
      step("connects again to", o, [&](State& t, Member&) {
        close(t, i), t.m[o].link = u8(i + 1), t.m[o].ping = {};
        const bool isNamed = hasTails ? s.tails == i + 1 : p.pairing == paired;
        if (s.owner == o && isNamed) t.successor = u8(i + 1);
      });
  }
  const bool isHolderGone = (s.isReleased && s.holder == s.owner && !self.isBehind) ||
                            s.holder == i || s.holder == noHolder ||
                            self.sawRelease == s.holder + 1;
  if (self.byLease && s.holder == i && !self.toLease.kind)
    step("gives the Lease back", -1, [&](State& t, Member& m) {
      landInLease(t, i), t.holder = noHolder, t.leaseWait = m.byLease = 0;
    });
  if (hasLease && !self.toLease.hasLanded && (!s.leaseWait || isHolderGone))
    step("takes the Lease", -1, [&](State&, Member& m) {
      m.toLease = {take, LEASE, 0, 0};
      const bool isRenewal = s.holder == i && m.byLease;
      if (!isRenewal && !BROKEN("lease-after-claim"))
        m.toLog = {m.toLog.kind, 0, m.toLog.hasLanded, 1};
    });
  if (self.isBehind || self.toLog.hasLanded) return;
  const auto send = [&](const char* name, Kind kind) {
    step(name, -1, [&](State& t, Member& m) {
      if (!BROKEN("keeps-connection")) close(t, i);
      if (kind == release && s.partner[s.owner] == i + 1 && !BROKEN("never-seals"))
        t.m[s.owner].isSealed = 1;
      m.toLog = {kind, LEASE, 0, 0};
    });
  };
  const bool isLogQuiet = (!s.logWait && !self.logWait) || s.isReleased || s.owner == i;
  const bool holdsLease = self.byLease || !hasLease || BROKEN("ignores-lease");
  if (holdsLease && (isLogQuiet || BROKEN("ignores-log"))) {
    const bool hasTail = s.tails == i + 1 || s.owner == i;
    const bool isGrantOver = !self.grantWait || BROKEN("releases-while-granting");
    const Member& p = s.m[s.owner];
    const bool isPairOver = !p.isPrimary || p.pairing == leaving || p.byGrant == forever;
    if (!s.tails) send("claims", claim);
    if (!s.isReleased && (!s.tails || (hasTail && isGrantOver)))
      send("releases after a lease", release);
    if (s.tails && !hasTail && (isPairOver || BROKEN("accepts-loss-early")))
      send("releases with accept-loss, or as a clone", release);
  }
  const bool isSuccessor = s.successor == i + 1 || (BROKEN("any-standby-releases") && s.successor);
  if (isSuccessor && !self.grantWait) send("releases as the successor", release);
}

template <class Next> static void steps(const State& s, Next next) {
  for (int i = 0; i < N; i++) {
    const Member& self = s.m[i];
    const auto step = [&](const char* name, int value, auto change) {
      State t = s;
      change(t, t.m[i]);
      next(t, name, i, value);
    };
    if (i == 0) step("(time passes)", -1, [](State& t, Member&) { passTime(t); });
    if (self.isPrimary) primarySteps(s, i, step);
    else standbySteps(s, i, step);
    if (hasLease && self.isPrimary && s.holder == i && !self.toLease.kind)
      step("renews the Lease", -1, [](State&, Member& m) { m.toLease = {take, LEASE, 0, 0}; });
    if (hasLease && self.isPrimary && s.holder != i && !s.leaseWait && !self.toLease.kind &&
        (runsMaster(self) || BROKEN("takes-lease-while-paused")))
      step("takes the Lease back", -1, [](State&, Member& m) { m.toLease = {take, LEASE, 0, 0}; });
    if (self.toLog.kind && !self.toLog.hasLanded)
      step("has its put land", -1, [&](State& t, Member&) { landInLog(t, i); });
    if (self.toLog.hasLanded)
      step("learns that its put has landed", -1, [&](State& t, Member&) { learnFromLog(t, i); });
    if (self.toLease.kind && !self.toLease.hasLanded)
      step("has its update land", -1, [&](State& t, Member&) { landInLease(t, i); });
    if (self.toLease.hasLanded)
      step("learns that it holds the Lease", -1, [](State&, Member& m) { learnFromLease(m); });
    step("restarts", -1, [&](State& t, Member&) { restart(t, i); });
  }
}

/** With -DMERGE: states that differ only in the numbers of the members become one. */
[[maybe_unused]] static State merged(const State& s) {
  State best = s;
  u8 to[N];
  std::iota(to, to + N, 0);
  while (std::next_permutation(to, to + N)) {
    const auto renamed = [&](u8 member) { return u8(member ? to[member - 1] + 1 : 0); };
    State t = s;
    t.owner = to[s.owner], t.successor = renamed(s.successor), t.tails = renamed(s.tails);
    if (s.holder != noHolder) t.holder = to[s.holder];
    for (int i = 0; i < N; i++) {
      Member& m = t.m[to[i]] = s.m[i];
      m.link = renamed(m.link), t.named[to[i]] = renamed(s.named[i]);
      t.partner[to[i]] = renamed(s.partner[i]);
    }
    if (std::memcmp(&t, &best, sizeof t) < 0) best = t;
  }
  return best;
}

/** Fields that no longer matter are cleared. */
static void simplify(State& s) {
  for (int i = 0; i < N; i++) {
    Member& m = s.m[i];
    for (Request* r : {&m.toLog, &m.toLease})
      if (!r->kind || (r->hasLanded && r->isAbandoned)) *r = {};
#ifdef INSTANT
    if (m.toLog.hasLanded) learnFromLog(s, i);
    if (m.toLease.hasLanded) learnFromLease(m);
    if (m.ping.hasLanded) learnOfGrant(m);
#endif
    m.toLease.isAbandoned = 0;
    if (m.toLog.kind == release) m.toLog.life = 0;
    if (!m.isBehind) m.sawRelease = BROKEN("old-release") && s.isReleased ? u8(s.owner + 1) : 0;
    if (m.isPrimary) m.sawRelease = m.isBehind = m.grantWait = 0;
    if (m.isPrimary || m.isBehind || m.logWait <= s.logWait) m.logWait = 0;
    if (m.ping.life <= m.byGrant && m.ping.hasLanded && broken.empty()) m.ping = {};
    if (m.pairing == alone) m.link = m.byGrant = m.isSealed = 0, m.ping = {};
    if (m.pairing == alone && m.toLog.kind != successorEntry) s.partner[i] = 0;
    if (m.pairing != joining && m.toLog.kind != successorEntry) s.named[i] = 0;
  }
#ifdef MERGE
  s = merged(s);
#endif
}

static const char* fault(const State& s);
#include "explore.h"

/** The primary's machine is lost now: its successor leads once its last grant has expired. */
static bool isReplacedInTime(State s) {
  if (!s.successor) return true;
  const int i = s.successor - 1;
  if (s.m[i].isPrimary || s.m[i].toLog.hasLanded || (hasLease && s.holder != s.owner)) return true;
  restart(s, s.owner), simplify(s);
  for (int tick = 0; tick < GRANT; tick++) passTime(s);
  for (const char* name :
       {"reads the log", "releases as the successor", "has its put land",
        "learns that its put has landed", "reads the log", "learns that it holds the Lease",
        "takes the Lease", "has its update land", "learns that it holds the Lease",
        "claims", "has its put land", "learns that its put has landed"})
    act(s, i, name);
  return runsMaster(s.m[i]);
}

/** The API server and all standbys are gone: a primary that isn't fenced continues by the log. */
static bool continuesAlone(State s, int i) {
  const Member& m = s.m[i];
  if (!m.isPrimary || m.isFenced) return true;
  for (const char* name :
       {"", "appends the successor entry", "drops its successor", "appends an entry"})
    act(s, i, name), act(s, i, "has its put land"), act(s, i, "learns that its put has landed");
  s.m[i].byLease = s.m[i].byGrant = 0;
  return runsMaster(m);
}

/** Without the bucket and the Lease, the successor restarts: one grant lets the master continue. */
static bool continuesAsPair(State s, int i) {
  const Member& m = s.m[i];
  if (!hasTails || !m.isPrimary || m.isFenced || m.pairing != paired) return true;
  if (m.isSealed || m.byGrant == forever) return true;
  const int o = s.partner[i] - 1;
  restart(s, o), simplify(s);
  for (int tick = 0; tick < LEASE; tick++) passTime(s);
  steps(State(s), [&](State& t, const char* name, int who, int to) {
    if (who == o && to == i && !std::strcmp(name, "connects again to")) s = t;
  });
  for (const char* name : {"pings", "is granted by", "receives the grant"}) act(s, i, name);
  return runsMaster(m);
}

static const char* fault(const State& s) {
  if (std::count_if(s.m, s.m + N, runsMaster) > 1) return "TWO MASTERS RUN";
#ifdef PROGRESS
  if (!isReplacedInTime(s)) return "THE SUCCESSOR DOESN'T TAKE OVER IN TIME";
  for (int i = 0; i < N; i++) if (!continuesAlone(s, i)) return "A PRIMARY CAN'T CONTINUE ALONE";
  for (int i = 0; i < N; i++) if (!continuesAsPair(s, i)) return "A PAIR CAN'T CONTINUE";
#endif
  (void)isReplacedInTime, (void)continuesAlone, (void)continuesAsPair;
  return nullptr;
}

int main(int argc, char** argv) {
  if (argc > 1) broken = argv[1];
  State first{};
  first.m[0].isPrimary = 1, first.m[0].byLog = first.logWait = LEASE;
  if (hasLease) first.m[0].byLease = first.leaseWait = LEASE;
  else first.holder = noHolder;
  const auto leadsByGrant = [](const State& s) {
    const Member& m = s.m[s.owner];
    return runsMaster(m) && !m.byLease && (!m.byLog || !hasTails);
  };
  return Explorer().run(first, leadsByGrant, hasTails ? "led by a grant alone" : "led without the Lease");
}
