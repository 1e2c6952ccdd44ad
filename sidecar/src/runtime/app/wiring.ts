import type { Logger } from "../../base/logger.ts";
import type { PeerNetwork } from "../../base/peer-network.ts";
import type { Problems } from "../../base/problems.ts";
import type { Tail } from "../../member/tail/tail.ts";
import type { Election } from "../../member/election/election.ts";
import type { LeaseElectionDeps } from "../../member/election/lease-election.ts";
import type { CollectorDeps } from "../../log/collector.ts";
import type { LogWriterDeps } from "../../log/log-writer.ts";
import type { Master } from "../../member/master.ts";
import type { MemberHooks, Replication } from "../../member/member-deps.ts";
import type { KnownDamage } from "../../replica/disk/known-damage.ts";
import type { Progress } from "../../replica/disk/progress.ts";
import type { Beginning } from "../../replica/reconcile/reconciled.ts";
import type { clone } from "../../replica/restore/clone.ts";
import type { ShipMetrics } from "../../replica/ship/ship-config.ts";
import type { ConformanceCheck, ConformanceCheckDeps } from "./conformance-check.ts";
import type { LayerConfig } from "./layer-config.ts";
import type { History } from "./open-history.ts";
import type { Store } from "./store.ts";
import type { System } from "./system.ts";

/**
 * Everything that a member needs from outside. `runMember` passes the real implementations, and the
 * simulator its own.
 */
export interface Wiring {
  readonly config: LayerConfig;
  readonly system: System;
  readonly logger: Logger;
  readonly problems: Problems;
  readonly progress: Progress;
  readonly metrics: ShipMetrics;
  readonly hooks: MemberHooks;
  readonly master: Master;
  /**
   * The network to the other members. Undefined without `peer.address`, or if `failover.detection`
   * is 0.
   */
  readonly peers?: PeerNetwork | undefined;
  /** An ID that changes with each boot of the machine. */
  readonly bootId: string;
  /** Opens this cluster's store. Given the URL of `bootstrap.from`, it opens that store instead. */
  readonly openStore: (url?: string) => Promise<Store>;
  /**
   * Throws `HistoryLost` if `backup.bucket` has backups. Undefined if `bootstrap.from` restores
   * those backups.
   */
  readonly checkNoBackups?: ((signal: AbortSignal) => Promise<void>) | undefined;
  /** Whether the store may work later without a restart of this process. */
  readonly isRetryable: (error: unknown) => boolean;
  /** Returns whether a process holds RocksDB's lock on this file. */
  readonly isLocked: (path: string) => boolean;
  /** See `ShippedExtraFilesDeps.findMapped`. */
  readonly findMapped?: (() => Promise<ReadonlySet<bigint>>) | undefined;
  /** Returns whether the file at this path in the data directory is a text log. */
  readonly isTextLog?: ((path: string) => boolean) | undefined;
  /** The access to the Kubernetes Lease. Only with `election.type: Lease`. */
  readonly lease:
    | (Pick<LeaseElectionDeps, "store" | "holderCheck"> & { readonly podUid: string })
    | undefined;
  /** Wrappers with which the simulator observes parts of the member, or plants bugs in them. */
  readonly wrap?: { readonly [Name in keyof Parts]?: (part: Parts[Name]) => Parts[Name] };
}

/** The part of `Wiring` that is needed to initialize or join a cluster. */
export type BucketWiring = Omit<Wiring, "metrics" | "hooks" | "master" | "bootId" | "isLocked">;

/** The result of `connectBucket`: the open cluster, and what this disk's past means for it. */
export interface ConnectedBucket {
  readonly history: History;
  readonly conformance: ConformanceCheck;
  /** The `bootId` of the last run in this data directory. */
  readonly lastBootId: string | undefined;
  readonly beginning: Beginning;
}

/** The parts of a member that the simulator can wrap. */
interface Parts {
  readonly damage: KnownDamage;
  readonly election: Election;
  readonly tail: Tail;
  readonly probe: ConformanceCheckDeps["probe"];
  readonly clone: typeof clone;
  readonly connect: (signal: AbortSignal) => Promise<ConnectedBucket>;
  readonly writerDeps: LogWriterDeps;
  readonly collectorDeps: CollectorDeps;
  readonly replication: Replication;
}

/**
 * Returns `part` inside the simulator's wrapper for `name`. Without such a wrapper, as in
 * production, it returns `part` itself.
 */
export function wrapped<Name extends keyof Parts>(
  { wrap }: Pick<Wiring, "wrap">,
  name: Name,
  part: Parts[Name],
): Parts[Name] {
  return wrap?.[name]?.(part) ?? part;
}
