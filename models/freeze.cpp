// Model of pausing a master (docs/protocol.md, rule 5): who may send SIGSTOP and SIGCONT?
//   g++ -O2 -std=c++20 freeze.cpp -o freeze && ./freeze [broken rule]
//
// The sidecar may stall between any two steps. The watchdog acts within a tick.
// masters.cpp shows that a renewal is a valid proof, so here it simply fails after a takeover.
// With -DFOREIGN anybody may send SIGCONT. The master may then run, but not for a whole tick.
#include <cstdint>
#include <string>
using u8 = uint8_t;
constexpr u8 lease = 2;

static std::string broken;
#define BROKEN(rule) ([] { static const bool is = broken == rule; return is; }())

enum Signal : u8 { none, stop, cont };
struct State {
  u8 byProof, byWatchdog;    // the time left, and how much of it the watchdog knows of
  u8 ofSidecar, ofWatchdog;  // a signal that the process has decided to send
  u8 isFrozen, hasStopped;   // hasStopped: the watchdog's last signal was SIGSTOP
  u8 isReplaced, hasRunOn;
};

static Signal dueSignal(const State& s) {
  const bool trustsMemory = BROKEN("stops-once") || BROKEN("sidecar-continues");
  if (!s.byWatchdog) return (trustsMemory ? s.hasStopped : s.isFrozen) ? none : stop;
  return s.isFrozen && !BROKEN("sidecar-continues") && !BROKEN("only-stops") ? cont : none;
}

template <class Next> static void steps(const State& s, Next next) {
  const auto step = [&](const char* name, auto change) {
    State t = s;
    change(t);
    next(t, name, 0, -1);
  };
  const bool sidecarContinues = BROKEN("sidecar-continues") || BROKEN("only-stops");
  if (!s.ofWatchdog && !dueSignal(s)) {
    step("(time passes)", [](State& t) {
      t.hasRunOn = t.isReplaced && !t.isFrozen;
      t.byProof -= t.byProof > 0, t.byWatchdog -= t.byWatchdog > 0;
    });
    if (!s.byProof) step("(another member takes over)", [](State& t) { t.isReplaced = 1; });
  }
  if (!s.isReplaced) step("sidecar renews", [](State& t) { t.byProof = lease; });
  if (s.byProof && !s.ofSidecar) step("sidecar tells the watchdog", [&](State& t) {
    t.ofSidecar = sidecarContinues && !s.byWatchdog ? cont : none;
    t.byWatchdog = s.byProof, t.hasStopped = 0;
  });
  if (s.ofSidecar && !(BROKEN("only-stops") && s.isReplaced))
    step("sidecar sends SIGCONT", [](State& t) { t.isFrozen = t.ofSidecar = 0; });
  if (!s.ofWatchdog && dueSignal(s))
    step("watchdog reads the deadline", [&](State& t) { t.ofWatchdog = dueSignal(s); });
  if (s.ofWatchdog)
    step(s.ofWatchdog == stop ? "watchdog sends SIGSTOP" : "watchdog sends SIGCONT", [&](State& t) {
      t.isFrozen = t.hasStopped = s.ofWatchdog == stop, t.ofWatchdog = none;
    });
#ifdef FOREIGN
  step("(somebody sends SIGCONT)", [](State& t) { t.isFrozen = 0; });
#endif
}

static void simplify(State&) {}
static const char* fault(const State& s) {
#ifdef FOREIGN
  if (s.hasRunOn) return "A REPLACED MASTER KEEPS RUNNING";
#else
  if (s.isReplaced && !s.isFrozen) return "A REPLACED MASTER RUNS";
#endif
  const bool isSettled = !s.ofSidecar && !s.ofWatchdog && !dueSignal(s);
  const bool isStuck = isSettled && s.isFrozen && s.byWatchdog && !BROKEN("sidecar-continues");
  return isStuck ? "A MASTER THAT LEADS STAYS FROZEN" : nullptr;
}
#include "explore.h"

int main(int argc, char** argv) {
  if (argc > 1) broken = argv[1];
  (void)act;
  State first{};
  first.byProof = first.byWatchdog = lease;
  return Explorer().run(first, [](const State& s) { return s.isFrozen > 0; }, "frozen");
}
