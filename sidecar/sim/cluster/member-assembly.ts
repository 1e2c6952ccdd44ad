import { KnownDamage, type Damage } from "../../src/replica/disk/known-damage.ts";
import type { Clock } from "../../src/base/clock.ts";
import { hasCode, type MetaMasterError } from "../../src/base/errors.ts";
import type { FileSystem } from "../../src/base/file-system.ts";
import type { Logger } from "../../src/base/logger.ts";
import type { PeerNetwork } from "../../src/base/peer-network.ts";
import { Problems } from "../../src/base/problems.ts";
import type { TailChecker } from "../checks/tail-checker.ts";
import type { Bucket } from "../../src/bucket/bucket.ts";
import type { Position } from "../../src/log/format/entry.ts";
import type { LeaseStore } from "../../src/member/election/lease-store.ts";
import { DeletionCheck } from "../../src/log/deletion-check.ts";
import type { HolderCheck } from "../../src/member/election/lease-candidate.ts";
import type { Master } from "../../src/member/master.ts";
import { FileSetLayout } from "../../src/replica/disk/files/file-set-layout.ts";
import type { Layout } from "../../src/replica/disk/files/layout.ts";
import type { Follower } from "../../src/replica/follow/follower.ts";
import { CloneFolders, type CloneSource } from "../../src/replica/restore/clone.ts";
import { entryBuffers } from "../../src/log/format/entry-codec.ts";
import { inlineCompression } from "../environment/sim-compression.ts";
import type { PlantedBug, PlantedBugDeps } from "../bugs/planted-bug.ts";
import { LocalFolders } from "../../src/replica/disk/files/local-folders.ts";
import { dataDirectory, type Profile } from "../profile.ts";
import { makeMember, type MadeMember } from "../../src/runtime/app/make-member.ts";
import { historyOf, type History } from "../../src/runtime/app/open-history.ts";
import { isRetryable, storeOf } from "../../src/runtime/app/store.ts";
import type { System } from "../../src/runtime/app/system.ts";
import type { Wiring } from "../../src/runtime/app/wiring.ts";
import { repeatAfterMs } from "../../src/member/election/lease-times.ts";
import type { Replication } from "../../src/member/member-deps.ts";
import { retryPolicyOf, simulatedConfig } from "./simulated-config.ts";
import type { SeededRandom } from "../environment/seeded-random.ts";
import { noMetrics } from "../../src/replica/ship/testing/no-metrics.ts";

export interface AssemblyDeps {
  readonly name: string;
  readonly member: string;
  readonly nonce: string;
  readonly bootId: string;
  readonly isLocked: (path: string) => boolean;
  readonly profile: Profile;
  readonly layout: Layout;
  readonly clock: Clock;
  readonly random: SeededRandom;
  readonly fs: FileSystem;
  /** Without retries. */
  readonly openBucket: () => Bucket;
  /** Pod UID. */
  readonly uid: string;
  readonly leases: LeaseStore;
  readonly holderCheck: HolderCheck;
  readonly master: Master;
  readonly peers: PeerNetwork | undefined;
  readonly tailChecker: TailChecker;
  readonly logger: Logger;
  readonly bug: PlantedBug;
  /** The cluster to copy the state from. */
  readonly bootstrapFrom:
    | { readonly source: CloneSource; readonly openBucket: () => Bucket }
    | undefined;
  /** Called once the directory has the copied state. */
  readonly onCloned: () => void;
  /**
   * Called when the follower is at the end of the log: the disk equals the file set at `position`.
   */
  readonly onIdle: (position: Position) => void;
  /**
   * Called before a master opens the databases: the disk equals the file set at `slot`, or `ahead`
   * of it.
   */
  readonly onPrepared: (slot: number, ahead: boolean) => void;
  /** Called when the member reports damage of its disk. */
  readonly onDamage: (damage: Damage) => void;
  /** Called with the name of an invariant, and what the member has done. */
  readonly onViolation: (name: string, what: string) => void;
}

/** The sidecar's own wiring of a member, on a simulated machine and with the planted bug. */
export class SimulatedMember {
  readonly made: MadeMember;
  readonly #deps: AssemblyDeps;
  readonly #system: System;
  #history: History | undefined;
  #isConformant = false;
  #damagedAtClaim: readonly string[] = [];

  constructor(deps: AssemblyDeps) {
    const { random, logger, bug, profile, bootstrapFrom } = deps;
    const clock = bug.clock?.(deps.clock) ?? deps.clock;
    const disk = profile.successor === undefined ? withoutTail(deps.fs) : deps.fs;
    const fs = bug.fs?.(disk) ?? disk;
    const system = { fs, clock, random, compression: inlineCompression };
    this.#deps = deps;
    this.#system = system;
    const config = simulatedConfig({ ...deps, name: deps.member });
    const open = async (url: string | undefined): Promise<Bucket> => {
      if (url !== undefined && bootstrapFrom !== undefined) return bootstrapFrom.openBucket();
      const bucket = deps.openBucket();
      return bug.bucket?.(bucket) ?? bucket;
    };
    const storeConfig = {
      repeatMsMax: bug.hedges === false ? undefined : repeatAfterMs(profile.leaseMs),
      policy: retryPolicyOf(profile),
    };
    const store = bug.leases?.(deps.leases) ?? deps.leases;
    const holderCheck =
      bug.holderCheck?.(deps.holderCheck, store, this.#bugDeps) ?? deps.holderCheck;
    const watched: Logger = {
      ...logger,
      error: (fields, message) => {
        logger.error(fields, message);
        if (!("err" in fields)) return;
        if (hasCode(fields.err, "AssertionFailed") && bug.survivesAssertions !== true) {
          deps.onViolation("Assertion", `logs: ${message}`);
        }
        deps.tailChecker.logged(deps.name, fields.err);
      },
    };
    const problems = new Problems({ clock, logger: watched });
    this.made = makeMember({
      config: { ...config, member: bug.config?.(config.member) ?? config.member },
      system,
      logger: watched,
      problems,
      peers: deps.peers && (bug.peers?.(deps.peers, this.#bugDeps) ?? deps.peers),
      progress: { report: () => undefined },
      metrics: noMetrics,
      hooks: { protectsWrites: () => profile.durability !== "Async" },
      master: bug.master?.(deps.master, this.#bugDeps) ?? deps.master,
      bootId: deps.bootId,
      openStore: (url) => storeOf(storeConfig, { system, logger, problems }, () => open(url)),
      isRetryable: (error) => isRetryable(error, {}),
      isLocked: deps.isLocked,
      lease: profile.election === "Log" ? undefined : { store, holderCheck, podUid: deps.uid },
      wrap: this.#wrap(),
    });
  }

  /** Paths of tables that it has found to be damaged. */
  get damagedTables(): readonly string[] {
    const damaged = this.made.replica()?.verification.damaged ?? [];
    return damaged.map((path) => new FileSetLayout(this.#deps.layout).toLocal(path));
  }

  /** Damaged tables that the member knew when it claimed, and has not repaired. */
  get damagedSinceClaim(): readonly string[] {
    return this.damagedTables.filter((path) => this.#damagedAtClaim.includes(path));
  }

  /** Objects that the bucket has lost, as far as this member reports it. */
  get lostObjects(): number {
    return this.made.replica()?.verification.lostObjects ?? 0;
  }

  get #bugDeps(): PlantedBugDeps {
    const { openBucket, profile, random } = this.#deps;
    const { clock } = this.#system;
    return {
      bucket: this.#history?.store.retrying ?? openBucket(),
      clock,
      leaseMs: profile.leaseMs,
      random,
    };
  }

  #wrap(): NonNullable<Wiring["wrap"]> {
    const { bug, logger, profile, onDamage, onCloned, tailChecker, name } = this.#deps;
    return {
      damage: () => new WatchedDamage(logger, onDamage),
      election: (election) => bug.election?.(election, this.#bugDeps) ?? election,
      tail: (tail) => tailChecker.watched(name, bug.tail?.(tail, this.#bugDeps) ?? tail),
      probe: () => this.#probe(),
      clone: (real) => async (deps, signal) => {
        await (bug.copyState?.(real) ?? real)(deps, signal);
        const { fs, folders } = deps.replica;
        if (deps.source && (await fs.stat(new CloneFolders(folders).cloned))) onCloned();
      },
      connect: (real) => async (signal) => {
        const connected = await real(signal);
        return { ...connected, history: await this.#withBugs(connected.history, signal) };
      },
      writerDeps: (deps) => {
        const { bucket, clock } = deps;
        const cluster = this.#history?.cluster;
        // Reused for every entry, like the buffers of large entries in production.
        const small = { ...deps, buffers: entryBuffers(16_384, 1) };
        if (profile.deletion === undefined || cluster === undefined) return small;
        const check = { bucket, clock, cluster, silenceMs: profile.deletion.silenceMs };
        return { ...small, deletionCheck: bug.deletionCheck?.(check) ?? new DeletionCheck(check) };
      },
      collectorDeps: (deps) => ({
        ...deps,
        clock: bug.collectorClock?.(deps.clock) ?? deps.clock,
        fileSet: () => bug.collectorFileSet?.(deps.fileSet()) ?? deps.fileSet(),
      }),
      replication: (real) => {
        const watched = this.#watched(real);
        return bug.replication?.(watched) ?? watched;
      },
    };
  }

  /** The real check has its own tests. This one sometimes takes longer than the disk needs. */
  #probe(): (signal: AbortSignal) => Promise<void> {
    const { clock, profile } = this.#deps;
    const random = this.#deps.random.stream("proof");
    // Those scenarios compare the times of two starts.
    const timed = ["Compaction", "SharedOutage", "Handover", "StalledStore", "Pause"];
    const isSlow = random.chance(0.3) && !timed.includes(profile.scenario);
    const ms = isSlow ? 2 * profile.leaseMs * random.float() : 0;
    return async (signal) => {
      await clock.sleep(ms, signal);
      this.#isConformant = true;
    };
  }

  async #withBugs(real: History, signal: AbortSignal): Promise<History> {
    const { bug, logger } = this.#deps;
    this.#history = real;
    const other = await bug.readsAs?.(real.cluster, real.store.retrying, signal);
    const { reader, snapshots } = other ? historyOf(real.store, other, this.#system, logger) : real;
    return { ...real, snapshots, reader: bug.reader?.(reader, this.#bugDeps) ?? reader };
  }

  #watched(real: Replication): Replication {
    const deps = this.#deps;
    const { bug } = deps;
    const claim = bug.claim?.(real.claim, real.reader) ?? real.claim;
    return {
      ...real,
      claim: async (...given) => {
        if (!this.#isConformant) {
          deps.onViolation(
            "ClaimNeedsConformanceCheck",
            "claims before the bucket conformance check has passed",
          );
        }
        this.#damagedAtClaim = this.damagedTables;
        const result = await claim(...given);
        if (result.outcome === "lost" || bug.writer === undefined) return result;
        return { ...result, writer: bug.writer(result.writer, this.#bugDeps) };
      },
      makeFollower: async (fileSet) => {
        const follower = await real.makeFollower(fileSet);
        return withDiskChecks(deps, bug.follower?.(follower) ?? follower);
      },
      prepareAhead: async (fileSet, at, ...rest) => {
        const prepared = await real.prepareAhead(fileSet, at, ...rest);
        deps.onPrepared(at.slot, true);
        return prepared;
      },
      makeShipper: async (input) => {
        const { shipper, tasks } = await real.makeShipper(input);
        return { shipper: bug.shipper?.(shipper) ?? shipper, tasks };
      },
    };
  }
}

/** The search for a tail draws no random number, so seeds without a successor don't depend on it. */
function withoutTail(fs: FileSystem): FileSystem {
  const { tail } = new LocalFolders(dataDirectory);
  // Not a proxy, which would slow down every operation.
  const stat = fs.stat.bind(fs);
  fs.stat = (path) => (path === tail ? Promise.resolve(undefined) : stat(path));
  return fs;
}

/** Reports the moments at which the follower's disk must equal its file set. */
function withDiskChecks(deps: AssemblyDeps, follower: Follower): Follower {
  return {
    get fileSet() {
      return follower.fileSet;
    },
    get seen() {
      return follower.seen;
    },
    get downloads() {
      return follower.downloads;
    },
    get advancedMs() {
      return follower.advancedMs;
    },
    get generation() {
      return follower.generation;
    },
    poll: async (signal) => {
      const entries = await follower.poll(signal);
      if (entries.length === 0) deps.onIdle(follower.fileSet.position);
      return entries;
    },
    save: () => follower.save(),
    prepareForOpen: async (claim, ...rest) => {
      const fileSet = await follower.prepareForOpen(claim, ...rest);
      deps.onPrepared(claim.slot, false);
      return fileSet;
    },
  };
}

class WatchedDamage extends KnownDamage {
  readonly #onDamage: AssemblyDeps["onDamage"];

  constructor(logger: Logger, onDamage: AssemblyDeps["onDamage"]) {
    super(logger);
    this.#onDamage = onDamage;
  }

  override report(first: Damage, ...more: readonly Damage[]): MetaMasterError {
    this.#onDamage(first);
    return super.report(first, ...more);
  }
}
