import { onlyFaults, withoutSuccessor, type PlantedBug } from "./planted-bug.ts";
import { overriding, patched, patchedGetter } from "./patching.ts";
import { withControlPlanes } from "../draw-profile.ts";
import type { Profile } from "../profile.ts";
import { ForeignPrimary } from "../../src/member/election/foreign-primary.ts";
import { LeaseClient } from "../../src/member/election/lease-client.ts";
import { wallMsOf } from "../../src/member/election/lease-record.ts";
import { DuplicateIdentityDetector } from "../../src/member/failures/duplicate-identity.ts";
import { MasterClock } from "../../src/member/rules/master-clock.ts";
import { StateStore } from "../../src/replica/disk/local-state.ts";
import { withApiOutage } from "../api-outage-scenario.ts";
import type { FaultWeights } from "../cluster/fault-kinds.ts";

/** Leadership is renewed although the master is dead. */
export function renewWithDeadMaster(): PlantedBug {
  return {
    adjust: (profile) => onlyFaults(profile, { killMaster: 3, hang: 1 }),
    ...alwaysHealthy(),
  };
}

/** A started master counts as healthy until it is stopped. */
function alwaysHealthy(): PlantedBug {
  return {
    master: (master) => {
      let started = false;
      return overriding(master, {
        get running() {
          return started;
        },
        start: async (epoch, leaseMs) => {
          started = true;
          await master.start(epoch, leaseMs);
        },
        kill: async (withinMs) => {
          started = false;
          await master.kill(withinMs);
        },
        stop: async (how) => {
          started = false;
          return await master.stop(how);
        },
        healthy: async () => ({ ok: true, reason: "not checked" }),
        exited: () => (started ? new Promise(() => {}) : master.exited()),
      });
    },
  };
}

/** A primary assumes that it still leads as long as no append fails. */
export function leaseWithoutRenewal(): PlantedBug {
  return {
    adjust: (profile) => onlyFaults(withoutSuccessor(profile), { partition: 1 }),
    writer: (writer, { clock }) =>
      overriding(writer, {
        get lastSentMs() {
          return clock.monotonicMs();
        },
      }),
  };
}

/** A paused master continues as soon as its primary learns that it has won the next slot. */
export function continueOnOldEntry(): PlantedBug {
  return {
    scenario: "Pause",
    values: ["Mute", "Ready", "Short", "None"],
    writer: (writer, { clock }) => {
      let answeredMs = writer.lastSentMs;
      return overriding(writer, {
        append: async (draft, signal) => {
          const appended = await writer.append(draft, signal);
          answeredMs = clock.monotonicMs();
          return appended;
        },
        get lastSentMs() {
          return answeredMs;
        },
      });
    },
  };
}

/** The time of a pause counts against the master. */
export function judgePausedMaster(): PlantedBug {
  return {
    scenario: "Pause",
    values: ["Away"],
    install: () => patched(MasterClock.prototype, "monotonicMs", () => timeWithPauses),
  };
}

function timeWithPauses(this: MasterClock): number {
  return this.wallMs();
}

/** Leases are measured with the wall clock. */
export function leaseByWallClock(): PlantedBug {
  return {
    adjust: (profile) => onlyFaults(profile, { clock: 4, partition: 1 }),
    clock: (clock) => overriding(clock, { monotonicMs: () => clock.wallMs() }),
  };
}

/** The lease does not count while the machine is suspended. */
export function ignoreSuspensions(): PlantedBug {
  return { scenario: "Suspension", uptimeMs: () => undefined };
}

/** A member claims although a primary of another Kubernetes cluster is alive. */
export function ignoreForeignPrimary(): PlantedBug {
  return {
    scenario: "ControlPlanes",
    adjust: withControlPlanes,
    install: () => patchedGetter(ForeignPrimary.prototype, "waitUntilMs", () => -Infinity),
  };
}

/** A member believes a copy of the Lease, because it ignores the primary's namespace. */
export function believeCopiedLease(): PlantedBug {
  return {
    scenario: "ControlPlanes",
    adjust: withControlPlanes,
    install: () => patched(ForeignPrimary.prototype, "setLocation", () => () => undefined),
  };
}

/** On a snapshot of etcd, a member takes any write to the Lease for a renewal by the primary. */
export function countRenewalsOfCopies(): PlantedBug {
  return {
    scenario: "ControlPlanes",
    adjust: withControlPlanes,
    install: () =>
      patched(
        ForeignPrimary.prototype,
        "recordLeaseRead",
        (real) =>
          function leaseRead(this: ForeignPrimary, stored, sentMs) {
            if (stored === undefined) return real.call(this, stored, sentMs);
            const wallMs = wallMsOf(stored.record.renewTime);
            const heldBy = stored.record.heldBy.map(({ nonce }) => ({ nonce, wallMs }));
            real.call(this, { ...stored, record: { ...stored.record, heldBy } }, sentMs);
          },
      ),
  };
}

/** A clone of the primary's volume claims at once, like the primary after a restart. */
export function takeCloneForRestart(): PlantedBug {
  return {
    scenario: "Clone",
    install: () => patched(StateStore.prototype, "mayBeClone", () => async () => false),
  };
}

/** A clone takes the new entries of its original for late puts of an earlier run. */
export function trustRunsOfClone(): PlantedBug {
  return {
    scenario: "Clone",
    install: () =>
      patched(
        DuplicateIdentityDetector.prototype,
        "observe",
        (real) =>
          function observe(this: DuplicateIdentityDetector, entry) {
            real.call(this, { ...entry, header: { ...entry.header, wallTimeMs: 0 } });
          },
      ),
  };
}

/** A primary shows no sign of life while its master is idle. */
export function silentWhenIdle(): PlantedBug {
  return {
    scenario: "ControlPlanes",
    adjust: (profile) => withControlPlanes(withoutSuccessor(profile)),
    election: (election) =>
      overriding(election, {
        lead: (term, signal) => {
          const { writer } = term;
          const silent = overriding(writer, {
            append: async () => {
              await writer.checkFence(signal);
              throw new Error("the heartbeat is left out");
            },
          });
          return election.lead({ ...term, writer: silent }, signal);
        },
      }),
  };
}

/** A candidate claims after half of the lease. */
export function claimAfterHalfLease(): PlantedBug {
  return {
    adjust: withoutSuccessor,
    election: (election, { clock, leaseMs }) => {
      let lastMs = clock.monotonicMs();
      return overriding(election, {
        recordEntry: (entry, atMs) => {
          lastMs = clock.monotonicMs();
          election.recordEntry(entry, atMs);
        },
        candidacy: (nowMs) => {
          const rightly = election.candidacy(nowMs);
          if (rightly !== undefined || clock.monotonicMs() - lastMs < leaseMs / 2) return rightly;
          return { reason: "LeaseExpired", detectMs: 0, leaseMs: leaseMs / 2 };
        },
      });
    },
  };
}

/** No watchdog pauses the master. */
export function noWatchdog(): PlantedBug {
  return {
    adjust: (profile) => onlyFaults(profile, { freezeSidecar: 1 }),
    master: (master) =>
      overriding(master, {
        start: (epoch) => master.start(epoch, Infinity),
        extend: () => undefined,
      }),
  };
}

/** A switchover releases the epoch while the master is still stopping. */
export function releaseBeforeStop(): PlantedBug {
  return {
    adjust: (profile) => onlyFaults(profile, { switchover: 1 }),
    master: (master, { clock, leaseMs }) => {
      let stopping: Promise<void> | undefined;
      return overriding(master, {
        stop: async () => {
          stopping = clock.sleep(leaseMs / 2);
          return { code: 0, signal: undefined };
        },
        kill: async (withinMs) => {
          await stopping;
          await master.kill(withinMs);
        },
      });
    },
  };
}

/** The Lease is updated without a condition on its version. */
export function updateLeaseUnconditionally(): PlantedBug {
  return {
    scenario: "ApiOutage",
    adjust: (profile) => withApiOutage(profile, "Edit"),
    leases: (store) =>
      overriding(store, {
        update: async (_from, record, signal) => {
          const now = await store.read(signal);
          return await (now === undefined
            ? store.create(record, signal)
            : store.update(now, record, signal));
        },
      }),
  };
}

/** A renewal without a response counts from the read that finds it, not from its request. */
export function countLeaseFromResponse(): PlantedBug {
  return {
    scenario: "ApiOutage",
    adjust: (profile) => withApiOutage(withoutSuccessor(profile), "BucketThenApi"),
    install: () =>
      patched(
        LeaseClient.prototype,
        "sentMs",
        (sentMs) =>
          function (this: LeaseClient, stamp) {
            return sentMs.call(this, stamp) === undefined ? undefined : this.clock.monotonicMs();
          },
      ),
  };
}

/** The timestamps in the Lease are compared with the local wall clock. */
export function trustLeaseTimestamps(): PlantedBug {
  return {
    adjust: (profile) => byLease(withoutSuccessor(profile), { clock: 3, partition: 1 }),
    holderCheck: (holderCheck, store, { clock, leaseMs }) => ({
      ...holderCheck,
      hasEnded: async (_holder, signal) => {
        const stored = await store.read(signal);
        return (
          stored !== undefined && Date.parse(stored.record.renewTime) + leaseMs < clock.wallMs()
        );
      },
    }),
  };
}

/** An unreachable holder is sometimes taken for dead. */
export function unreachableMeansDead(): PlantedBug {
  return {
    adjust: (profile) => byLease(withoutSuccessor(profile), { partition: 2, freeze: 2 }),
    holderCheck: (holderCheck, _store, { random }) => ({
      ...holderCheck,
      hasEnded: async () => random.chance(0.15),
    }),
  };
}

/** A dead master counts as healthy, so the Lease is renewed for it. */
export function renewLeaseWithDeadMaster(): PlantedBug {
  return { ...alwaysHealthy(), adjust: (profile) => byLease(profile, { killMaster: 3, hang: 1 }) };
}

function byLease(profile: Profile, faults: Partial<FaultWeights>): Profile {
  return { ...onlyFaults(profile, faults), election: "Lease" };
}
