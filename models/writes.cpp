// Model of the tails (docs/protocol.md, rules 25 to 30 and 35): is an acknowledged write lost?
//   g++ -O2 -std=c++20 -DMEMBERS=3 -DWRITES=2 writes.cpp -o writes && ./writes [broken rule]
//
// There are no clocks and no election: any member may try to take over at any moment. A member may
// pause for any time, and a message, a put or its answer may arrive late or never. Members restart,
// lose power and lose their volumes. Only the number of writes in one epoch is bounded.
// A successor may connect again, a drop may be withdrawn, and a tail is uploaded in parts. With
// -DCOPIES one volume in each epoch may be replaced by an older copy, which looks like a reboot.
#include <algorithm>
#include <cstdint>
#include <string>
using u8 = uint8_t;
constexpr int N = MEMBERS;

#ifdef COPIES
constexpr bool hasCopies = true;
#else
constexpr bool hasCopies = false;
#endif

static std::string broken;
#define BROKEN(rule) ([] { static const bool is = broken == rule; return is; }())

// Writes are numbered from 1 in each epoch. A set of writes or of members is a bit mask.
static u8 bit(int write) { return u8(1 << (write - 1)); }
static u8 upTo(int write) { return u8((1 << write) - 1); }

enum Pairing : u8 { alone, joining, paired, leaving };
enum Kind : u8 { none, data, halfOfGroup, successorEntry, rest, release, loss, claim };
enum Fault : u8 { noFault, lost, zombie, corrupt };

struct Put { u8 kind, value, isOld, isAbandoned; };  // on its way to the next slot
struct Tail { u8 isOld, written, synced; };          // isOld: from an earlier epoch
struct Connection { u8 isOpen, isOld, inFlight; };   // the standby's end
struct Term {
  u8 isPrimary, isFenced, isOld, final;  // final: what the log had when its epoch ended
  u8 made, pieces, known;                // its writes, those sent as pieces, those known as logged
  u8 pairing, after, names;              // its successor entry follows write `after`
  u8 link, confirmed;                    // 1 + the standby at its connection; what that has synced
  u8 partner, isSealed;                  // 1 + who may connect again; the seal in that one's tail
  Put answer;                            // its last put has landed, and it doesn't know yet
};
struct Member { Term term; Tail tail; Connection connection; Put put; u8 mayBeCopy; };
struct State {
  u8 logged, isGroupOpen, namesTails, names;  // the log; `names` has only the tails that survive
  u8 pieces, acknowledged, fault, hasCopy;    // for the checks
  Member m[N];
};

static void close(State& s, int i) {
  s.m[i].connection = {};
  for (Member& m : s.m) if (m.term.link == i + 1) m.term.link = 0;
}

static void store(Tail& tail, u8 isOld, u8 piece) {
  if (tail.isOld != isOld) tail = {isOld, 0, 0};
  tail.written |= piece;
}

static void restart(State& s, int i) {
  close(s, i);
  s.m[i].term = {}, s.m[i].put.isAbandoned = 1;
  if (BROKEN("tail-in-memory")) s.m[i].tail = {};
  for (Member& m : s.m) if (m.term.partner == i + 1 && BROKEN("seal-in-memory")) m.term.isSealed = 0;
}

static void seal(State& s, int i) {
  for (Member& m : s.m) if (m.term.partner == i + 1) m.term.isSealed = 1;
}

static void reboot(State& s, int i) {
  restart(s, i);
  if (!hasCopies) return;
  s.m[i].mayBeCopy = 1;
  for (Member& m : s.m) if (m.term.partner == i + 1 && !BROKEN("copy-resumes")) m.term.partner = 0;
}

static bool isDropSent(const Member& m) {
  return m.put.kind == successorEntry || m.term.answer.kind == successorEntry || m.term.isFenced;
}

/** The pieces of this tail that continue the log. */
static u8 restOf(const State& s, const Tail& tail) {
  if (tail.isOld && !BROKEN("takes-old-pieces")) return 0;
  u8 found = BROKEN("repeats-pieces") ? tail.written & upTo(s.logged) : 0;
  for (int n = s.logged + 1; n <= WRITES; n++) {
    if (tail.written & bit(n)) found |= bit(n);
    else if (s.pieces & bit(n)) break;
  }
  return found;
}

static void beginEpoch(State& s) {
  if (s.acknowledged > s.logged) s.fault = lost;
  for (Member& m : s.m) {
    if (m.term.isPrimary && !m.term.isOld) m.term.isOld = 1, m.term.final = s.logged;
    m.tail.isOld = m.connection.isOld = 1, m.mayBeCopy = 0;
  }
  s.logged = s.isGroupOpen = s.namesTails = s.names = s.pieces = s.acknowledged = s.hasCopy = 0;
}

/** The put of member i takes the next slot. All other puts fail. */
static void land(State& s, int i) {
  const Put put = s.m[i].put;
  const bool byPrimary = put.kind <= successorEntry;
  for (Member& m : s.m) m.put = {}, m.term.isFenced |= m.term.isPrimary && !byPrimary;
  if (byPrimary && !put.isAbandoned) s.m[i].term.answer = put;
  if (put.kind == data) s.logged = put.value, s.isGroupOpen = 0;
  if (put.kind == halfOfGroup) s.isGroupOpen = 1;
  if (put.kind == successorEntry) s.namesTails = put.value >> 7, s.names = put.value & 127;
  if (put.kind == release || put.kind == loss) s.namesTails = s.names = 0;
  if (put.kind == loss) s.acknowledged = s.logged;
  if (put.kind == rest) {
    const int count = __builtin_popcount(put.value);
    if (put.isOld || s.isGroupOpen || put.value != upTo(count) << s.logged) s.fault = corrupt;
    s.logged = u8(s.logged + count);
  }
  if (put.kind != claim) return;
  beginEpoch(s);
  if (!put.isAbandoned) s.m[i].term.isPrimary = 1;
}

template <class Step> static void primarySteps(const State& s, int i, Step step) {
  const Term& p = s.m[i].term;
  const bool waitsForBucket = upTo(p.made) & ~upTo(p.known) & ~p.pieces;
  const bool mayStream = p.pairing == paired || (p.pairing == joining && BROKEN("counts-early")) ||
                         (p.pairing == leaving && BROKEN("counts-late"));
  if (p.made < WRITES) step("makes a write for the bucket only", -1, [](State&, Member& m) {
    m.term.made++;
  });
  if (p.made < WRITES && mayStream && (!waitsForBucket || BROKEN("passes-an-entry")))
    step("sends a write as a piece", -1, [&](State& t, Member& m) {
      const u8 piece = bit(++m.term.made);
      m.term.pieces |= piece, store(m.tail, p.isOld, piece);
      if (!p.isOld) t.pieces |= piece;
      if (p.link) t.m[p.link - 1].connection.inFlight |= piece;
    });
  if (p.pairing == paired) step("decides to drop its successor", -1, [](State&, Member& m) {
    m.term.pairing = leaving, m.term.names = 0, m.term.after = m.term.made;
  });
  if (p.pairing == leaving && (!isDropSent(s.m[i]) || BROKEN("withdraws-sent-drop")))
    step("withdraws the drop", -1, [](State&, Member& m) { m.term.pairing = paired; });
  if (p.answer.kind) step("learns that its put has landed", -1, [&](State&, Member& m) {
    if (p.answer.kind == data) m.term.known = p.answer.value;
    if (p.answer.kind == successorEntry) m.term.pairing = p.pairing == joining ? paired : alone;
    m.term.answer = {};
  });
  if (p.isFenced || p.answer.kind || s.m[i].put.kind) return;
  const bool hasEntry = p.pairing == joining || p.pairing == leaving;
  for (int n = p.known + 1; n <= (hasEntry ? p.after : p.made); n++)
    step("puts the writes up to", n, [&](State&, Member& m) { m.put = {data, u8(n), 0, 0}; });
  if (p.made > p.known && !(p.pieces & bit(p.known + 1)) && !s.isGroupOpen)
    step("puts half of a group", -1, [](State&, Member& m) { m.put = {halfOfGroup, 0, 0, 0}; });
  if (hasEntry && (p.known >= p.after || BROKEN("drop-overtakes")))
    step("puts the successor entry", -1, [&](State&, Member& m) {
      m.put = {successorEntry, u8(p.pairing == joining ? 128 | p.names : 0), 0, 0};
    });
}

template <class Step> static void standbySteps(const State& s, int i, Step step) {
  const Member& self = s.m[i];
  for (int o = 0; o < N; o++) {
    const Term& p = s.m[o].term;
    const bool resumes = p.pairing >= joining && p.partner == i + 1 && !p.isSealed;
    const bool mayJoin = p.pairing == alone || resumes;
    if (p.isPrimary) step("connects to", o, [&](State& t, Member& m) {
      close(t, i), m.put.isAbandoned = 1;
      if (BROKEN("clears-on-connect")) m.tail = {};
      if (!mayJoin) return;
      if (p.link) close(t, p.link - 1);
      m.connection = {1, p.isOld, u8(resumes ? p.pieces & ~p.confirmed & ~upTo(p.known) : 0)};
      Term& q = t.m[o].term;
      q.link = u8(i + 1);
      if (resumes) return;
      q.pairing = joining, q.after = q.made, q.names = u8(1 << i | 1 << o), q.partner = u8(i + 1);
      if (!p.isOld) m.mayBeCopy = 0;
    });
    const bool areOwners = o != i && s.names >> i & 1 && s.names >> o & 1;
    if (self.mayBeCopy && areOwners && !p.isPrimary)
      step("compares its tail with", o, [&](State& t, Member& m) {
        close(t, o), seal(t, o);
        const bool isShorter = restOf(s, s.m[o].tail) & ~restOf(s, self.tail);
        if (!isShorter || BROKEN("shorter-tail-goes")) m.mayBeCopy = 0;
      });
  }
  const auto send = [&](const char* name, Put put) {
    step(name, -1, [&](State& t, Member& m) {
      if (!BROKEN("keeps-connection")) close(t, i);
      if (!BROKEN("never-seals")) seal(t, i);
      m.put = put;
    });
  };
  const u8 pieces = restOf(s, self.tail);
  if (!s.namesTails || BROKEN("any-member-claims")) send("puts a claim", {claim, 0, 0, 0});
  const bool hasPrimary = std::any_of(s.m, s.m + N, [](const Member& m) {
    return m.term.isPrimary && !m.term.isOld;
  });
  if (s.namesTails && !(s.names >> i & 1) && (!hasPrimary || BROKEN("accepts-loss-early")))
    send("puts a release with accept-loss", {loss, 0, 0, 0});
  if (!(s.names >> i & 1) || (self.mayBeCopy && !BROKEN("trusts-copy"))) return;
  for (int n = 1; n < WRITES; n++)
    if (pieces & bit(n) && pieces >> n)
      send("puts a part of its tail", {rest, u8(pieces & upTo(n)), self.tail.isOld, 0});
  if (pieces || BROKEN("empty-rest"))
    send("puts the rest of its tail", {rest, pieces, u8(pieces && self.tail.isOld), 0});
  if (!pieces || BROKEN("skips-the-rest")) send("puts a release", {release, 0, 0, 0});
}

template <class Next> static void steps(const State& s, Next next) {
  if (s.fault) return;
  for (int i = 0; i < N; i++) {
    const Member& self = s.m[i];
    const auto step = [&](const char* name, int value, auto change) {
      State t = s;
      change(t, t.m[i]);
      next(t, name, i, value);
    };
    const auto confirm = [&](State& t, u8 pieces) {
      for (Member& m : t.m) if (m.term.link == i + 1 && m.term.isOld == t.m[i].tail.isOld)
        m.term.confirmed |= pieces & m.term.pieces;
    };
    if (self.term.isPrimary) primarySteps(s, i, step);
    else standbySteps(s, i, step);
    if (self.put.kind) step("has its put land", -1, [&](State& t, Member&) { land(t, i); });
    if (self.connection.inFlight) step("receives a piece", -1, [&](State& t, Member& m) {
      const u8 piece = m.connection.inFlight & -m.connection.inFlight;
      m.connection.inFlight ^= piece, store(m.tail, m.connection.isOld, piece);
      if (BROKEN("successor-skips-sync")) confirm(t, piece);
    });
    step("syncs its tail", -1, [&](State& t, Member& m) {
      confirm(t, m.tail.synced = m.tail.written);
    });
    if (!self.tail.isOld) step("drops logged pieces", -1, [&](State&, Member& m) {
      u8 through = s.logged;
      for (const Member& o : s.m)
        if (o.put.kind == data && BROKEN("drops-too-early")) through = o.put.value;
      m.tail.written &= u8(~upTo(through)), m.tail.synced &= u8(~upTo(through));
    });
    step("loses its connection", -1, [&](State& t, Member&) { close(t, i); });
    step("restarts", -1, [&](State& t, Member&) { restart(t, i); });
    for (int kept = 0; kept < 1 << WRITES; kept++)
      if (kept != self.tail.written && !(kept & ~self.tail.written) && !(self.tail.synced & ~kept))
        step("loses power and keeps the pieces", kept, [&](State& t, Member& m) {
          m.tail.written = m.tail.synced = u8(kept), reboot(t, i);
        });
    if (hasCopies) step("reboots", -1, [&](State& t, Member&) { reboot(t, i); });
    for (int n = 0; hasCopies && !s.hasCopy && n <= WRITES; n++)
      step("gets a copy of its volume with the pieces up to", n, [&](State& t, Member& m) {
        m.tail.written &= upTo(n), m.tail.synced &= upTo(n), t.hasCopy = 1, reboot(t, i);
        for (Member& o : t.m) if (o.term.partner == i + 1) o.term.isSealed = 0;
      });
    step("loses its volume", -1, [&](State& t, Member& m) {
      restart(t, i), m.tail = {};
      for (Member& o : t.m) if (o.term.partner == i + 1) o.term.partner = 0;
      if (BROKEN("names-members")) return;
      const u8 others = u8(~(1 << i));
      t.names &= others;
      for (Member& o : t.m) {
        o.term.names &= others;
        if (o.put.kind == successorEntry) o.put.value &= others;
      }
    });
  }
}

/** With -DMERGE: forgets what the rules never read again. This merges many states. */
[[maybe_unused]] static void merge(State& s) {
  const u8 unlogged = u8(~upTo(s.logged));
  s.pieces &= unlogged;
  for (Member& m : s.m) {
    Term& p = m.term;
    if (p.isOld && !p.link && !(p.confirmed & ~upTo(p.final))) p = {};  // it can confirm nothing
    p.pieces &= u8(~upTo(p.known));
    if (m.tail.isOld && !p.isOld && !m.connection.isOld) m.tail = {};
    if (!m.tail.isOld) m.tail.written &= unlogged, m.tail.synced &= unlogged;
    if (!p.isOld) p.confirmed &= unlogged;
  }
}

/** A primary acknowledges a write as early as it may. Fields that no longer matter are cleared. */
static void simplify(State& s) {
  for (Member& m : s.m) {
    Term& p = m.term;
    const u8 own = m.tail.isOld != p.isOld ? 0 : BROKEN("primary-skips-sync") ? 255 : m.tail.synced;
    u8 n = !p.isPrimary ? 0 : p.isOld ? p.final : s.logged;
    while (n < p.made && p.confirmed & own & bit(n + 1)) n++;
    if (p.isOld && n > p.final && !s.fault) s.fault = zombie;
    if (!p.isOld) s.acknowledged = std::max(s.acknowledged, n);
  }
#ifdef MERGE
  merge(s);
#endif
  for (Member& m : s.m) {
    Term& p = m.term;
    if (p.pairing == alone || p.pairing == paired) p.after = 0;
    if (p.pairing != joining) p.names = 0;
    if (p.pairing == alone || (p.isSealed && broken.empty())) p.partner = 0;
    if (!p.partner) p.isSealed = 0;
    if (p.answer.kind == successorEntry) p.answer.value = 0;
    p.confirmed &= u8(~upTo(p.known));
    if (!m.put.kind) m.put = {};
    if (!m.tail.written) m.tail = {};
    if (!m.connection.isOpen) m.connection = {};
  }
  s.acknowledged = std::max(s.acknowledged, s.logged);
}

static const char* fault(const State& s);
#include "explore.h"

/** With the bucket alone, the owner of a named tail can become primary. Without tails, any can. */
static bool canTakeOver(State s, int i) {
  if (s.namesTails && (!(s.names >> i & 1) || s.m[i].mayBeCopy)) return true;
  restart(s, i);
  for (const char* put : {"puts the rest of its tail", "puts a release", "puts a claim"})
    if (act(s, i, put)) act(s, i, "has its put land");
  return s.m[i].term.isPrimary || s.fault;
}

/** With the bucket alone, a primary that isn't fenced acknowledges all of its writes. */
static bool canContinue(State s, int i) {
  const Term& p = s.m[i].term;
  while (p.isPrimary && !p.isFenced && !s.fault && p.known < p.made) {
    if (!act(s, i, "learns that its put has landed") && !act(s, i, "has its put land") &&
        !act(s, i, "puts the writes up to") && !act(s, i, "puts the successor entry"))
      return false;
  }
  return true;
}

/** Without the bucket, a pair acknowledges all of its pieces, also if the successor restarts. */
static bool canContinueAsPair(State s, int i) {
  const Term& p = s.m[i].term;
  const bool waitsForBucket = upTo(p.made) & ~upTo(p.known) & ~p.pieces;
  if (p.isFenced || p.pairing != paired || !p.partner || p.isSealed || waitsForBucket) return true;
  const int o = p.partner - 1;
  restart(s, o), simplify(s);
  steps(State(s), [&](State& t, const char* name, int who, int to) {
    if (who == o && to == i && !std::strcmp(name, "connects to")) s = t;
  });
  while (act(s, o, "receives a piece")) continue;
  act(s, o, "syncs its tail"), act(s, i, "syncs its tail");
  return s.acknowledged == p.made;
}

static const char* fault(const State& s) {
  if (s.fault == lost) return "AN ACKNOWLEDGED WRITE IS LOST";
  if (s.fault == zombie) return "A REPLACED PRIMARY ACKNOWLEDGES A WRITE THAT THE LOG LACKS";
  if (s.fault == corrupt) return "THE LOG IS CORRUPT";
  for (int i = 0; i < N && broken.empty(); i++) {
    if (!canTakeOver(s, i)) return "A MEMBER CAN'T TAKE OVER";
    if (!canContinue(s, i)) return "A PRIMARY CAN'T CONTINUE WITHOUT ITS SUCCESSOR";
    if (!canContinueAsPair(s, i)) return "A PAIR CAN'T CONTINUE WITHOUT THE BUCKET";
  }
  return nullptr;
}

int main(int argc, char** argv) {
  if (argc > 1) broken = argv[1];
  State first{};
  first.m[0].term.isPrimary = 1;
  const auto isAhead = [](const State& s) { return s.acknowledged > s.logged; };
  return Explorer().run(first, isAhead, "with acknowledged writes outside the log");
}
