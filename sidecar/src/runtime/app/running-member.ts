import type { Clock } from "../../base/clock.ts";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { sharedCall } from "../../base/concurrency/shared-call.ts";
import type { Problems } from "../../base/problems.ts";
import { problemOf } from "../../../../api/src/problems.ts";
import {
  type Quarantines,
  type Requests,
  type StatusDocument,
} from "../../../../api/src/status.ts";
import { putDefaults } from "../../log/slot-put.ts";
import type { LiveConfig } from "../config/live-config.ts";
import { BarrierEvidence } from "../durability/barrier-evidence.ts";
import type { DirectConnections } from "../durability/direct-connections.ts";
import type { MasterInspector } from "../durability/master-inspector.ts";
import { protectionOf, type Verdict } from "../durability/protection.ts";
import type { ReplyEvidence } from "../durability/reply-evidence.ts";
import type { ReplyProxy } from "../durability/reply-proxy.ts";
import type { SyncServer } from "../durability/sync-server.ts";
import type { ServedMember } from "../http/served-member.ts";
import {
  statusDocument,
  type AcknowledgedWrites,
  type ProcessFacts,
} from "../http/status-document.ts";
import type { MemberStatus } from "../../member/status/member-status.ts";
import type { Member } from "../../member/member.ts";
import type { RoleBoard } from "../../member/role-board.ts";
import type { MemberMetrics } from "../metrics/member-metrics.ts";
import { RequestRate } from "../metrics/request-rate.ts";
import type { Gate } from "../pod/gate.ts";
import type { MasterProbes } from "../pod/master-probes.ts";
import { BucketStandbyAnswers } from "../../log/standby-answers.ts";
import type { TrialPutsDeps } from "../pod/operator-requests.ts";
import type { ServingCheck } from "../pod/serving-check.ts";
import { healthCheck } from "./layer-config.ts";
import type { MadeMember } from "./make-member.ts";

/** Collecting the metrics takes a few milliseconds. */
const METRICS_EVERY_MS = 200;

interface RunningMemberDeps {
  readonly clock: Clock;
  readonly problems: Problems;
  readonly gate: Gate | undefined;
  readonly live: Pick<LiveConfig, "config" | "settings">;
}

/** The member as HTTP and the metrics show it, with what the process around it knows. */
export class RunningMember implements ServedMember {
  readonly name: string;
  readonly member: Member;
  readonly board: RoleBoard;
  readonly gate: Gate | undefined;
  /** For the tasks on whose results `acknowledgedWrites` depends. */
  readonly checks: Problems;
  readonly #metrics: MemberMetrics;
  readonly #metricsText: () => Promise<string>;
  readonly #facts: ProcessFacts;
  readonly #live: RunningMemberDeps["live"];
  readonly #replica: MadeMember["replica"];
  readonly #clock: Clock;
  /** When the master restarted with writes that may be unprotected and not durable. Monotonic. */
  #unprotectedRestartMs: number | undefined;
  readonly #barriers: BarrierEvidence;
  readonly #requests: RequestRate;
  /** Set before the member starts, with `durability: OnReply`. */
  direct: Pick<DirectConnections, "clients" | "masterStarting"> | undefined;
  /** Set before the member starts, with `durability: OnReply`. */
  replies: Pick<ReplyEvidence, "verdict" | "walShipped" | "masterStarting"> | undefined;
  /** Set before the member starts, without Kubernetes. */
  members: ServedMember["members"];
  /** Set before the member starts. */
  inspector: Pick<MasterInspector, "latest" | "masterStarting"> | undefined;
  /** Set before the member starts. */
  proxies: readonly Pick<ReplyProxy, "isListening" | "hasReplied" | "quiesce">[] = [];
  /** Set before the member starts, with `durability: OnSync`. */
  syncServer: Pick<SyncServer, "verdict" | "masterStarting"> | undefined;
  /** Set before the member starts, with `durability: OnReply` in a pod. */
  preStop: ServedMember["preStop"];
  /** Set before the member starts, with `gate: HoldProcess`. */
  probes: MasterProbes | undefined;
  /** Set before the member starts, in a pod. */
  servingCheck: Pick<ServingCheck, "serving" | "startingMs"> | undefined;
  quarantines: Quarantines | undefined;
  trialPut: TrialPutsDeps["served"]["trialPut"];

  constructor(
    made: MadeMember,
    facts: ProcessFacts,
    metrics: MemberMetrics,
    deps: RunningMemberDeps,
  ) {
    const { clock, gate } = deps;
    const { peer, failover, barrier } = deps.live.config;
    this.member = made.member;
    this.name = made.member.status.member;
    this.board = made.member.roles;
    this.gate = gate;
    this.checks = deps.problems.until();
    this.#clock = clock;
    this.#barriers = new BarrierEvidence(clock);
    this.#requests = new RequestRate(clock);
    metrics.onBucketCall = (call) => {
      // A restore and the conformance check send hundreds of requests once, however long they take.
      const isChecked = made.replica()?.bucket.conformance.hasPassed === true;
      if (isChecked && this.board.state.role !== "Syncing") this.#requests.called(call);
      else this.#requests.restart();
    };
    metrics.onWalShipped = () => {
      for (const each of [this.#barriers, this.#requests, this.replies]) each?.walShipped();
    };
    this.#facts = facts;
    this.#live = deps.live;
    this.#replica = () => made.replica();
    this.#metrics = metrics;
    this.#metricsText = sharedCall(clock, METRICS_EVERY_MS, () => metrics.registry.metrics());
    metrics.watch({
      status: () => made.member.status,
      problems: () => made.member.problems,
      followedWalBytes: () => made.replica()?.followedWalBytes,
      verification: () => made.replica()?.verification,
      protectsWrites: () => {
        const { reason = "Async", durable } = this.acknowledgedWrites ?? {};
        if (this.syncServer === undefined && this.proxies.length === 0) return undefined;
        // A master that is idle or only read gives no proof, which is no reason for an alert.
        const isQuiet = ["Async", "NoSyncYet", "NoReplyYet", "RepliesOnly"].includes(reason);
        return isQuiet ? undefined : durable;
      },
      wallMs: () => clock.wallMs(),
      detectionMs: peer.address === undefined ? 0 : failover.detection,
      wantsTails: barrier.waitFor === "Standby",
    });
  }

  /** Evidence counts for one run of the master. */
  masterStarting(isShipped: boolean): void {
    const { state = "Idle" } = this.acknowledgedWrites ?? {};
    const isInDoubt = !isShipped && state !== "Protected" && state !== "Idle";
    this.#unprotectedRestartMs = isInDoubt ? this.#clock.monotonicMs() : undefined;
    this.syncServer?.masterStarting(isShipped);
    for (const each of [this.inspector, this.#barriers, this.direct, this.replies])
      each?.masterStarting();
  }

  barrierServed(): void {
    this.#barriers.barrierServed();
    this.#requests.barrierServed();
  }

  /** A folder has no price for requests, and the rate of a first upload doesn't last a month. */
  get requests(): Requests | undefined {
    const { bucket, barrier } = this.#live.config;
    const { role, successor, ship } = this.member.status;
    if (bucket.url.startsWith("file:") || ship?.firstUpload !== undefined) return undefined;
    const path = { waitFor: barrier.waitFor, hasTails: successor?.hasTails === true };
    return this.#requests.perMonth(role.role === "Primary" ? path : undefined);
  }

  suspect(files: readonly string[]): void {
    for (const file of files) this.#replica()?.verifier.suspect(file);
  }

  roleAsked(isLoading: boolean): () => void {
    return this.member.roleAsked(isLoading);
  }

  get control(): Member {
    return this.member;
  }

  get primary(): MemberStatus["primary"] {
    return this.member.status.primary;
  }

  get generation(): string | undefined {
    return this.member.generation;
  }

  /** Rejects unless the bucket takes a put of this member at the first attempt. */
  async tryPut(signal: AbortSignal): Promise<void> {
    const bucket = this.#replica()?.bucket.history.store.hedged;
    if (bucket === undefined) throw new Error("this member has not reached the bucket yet");
    const limit = { clock: this.#clock, ms: putDefaults.tryMs, signal, what: "a trial put" };
    await withDeadline(limit, (inner) =>
      new BucketStandbyAnswers(bucket).tryPut(0, this.member.status.member, inner),
    );
  }

  status(): StatusDocument {
    const { isOk, sentMs } = this.trialPut ?? {};
    const secondsAgo = sentMs && Math.round(this.#clock.monotonicMs() - sentMs) / 1000;
    const replica = this.#replica();
    const { status } = this.member;
    const elapsedMs = status.masterStart?.elapsedMs ?? this.servingCheck?.startingMs;
    const masterStart = { ...status.masterStart, elapsedMs };
    return statusDocument({ ...status, masterStart }, this.#facts, {
      clusterUid: replica?.bucket.history.cluster.uid,
      problems: this.member.problems,
      excludedFiles: replica?.excludedFiles,
      oldestSnapshotWallMs: replica?.oldestSnapshotWallMs,
      settings: this.#live.settings?.values,
      verification: replica?.verification,
      acknowledgedWrites: this.acknowledgedWrites,
      serving: this.servingCheck?.serving,
      trialPut: this.servingCheck && { isOk, secondsAgo },
      quarantines: this.quarantines,
      requests: this.requests,
      hasHealthCheck: healthCheck(this.#live.config).type !== "None",
    });
  }

  get #replyVerdict(): Verdict {
    const { proxies } = this;
    if (!proxies.every(({ isListening }) => isListening)) return { reason: "MasterStarting" };
    if (this.member.adoption !== undefined) return { reason: "Adopting" };
    const clients = this.direct?.clients ?? [];
    if (clients.length > 0) return { reason: "DirectClients", files: clients };
    const replies = proxies.some(({ hasReplied }) => hasReplied) ? this.replies : undefined;
    return replies?.verdict ?? { reason: "NoReplyYet" };
  }

  /** Undefined unless this member is primary. */
  get acknowledgedWrites(): AcknowledgedWrites | undefined {
    if (this.board.state.role !== "Primary") return undefined;
    const { unprotectedFiles: files, durableLagSeconds = 0 } = this.member.status.ship ?? {};
    const durableMs = this.#clock.monotonicMs() - 1000 * durableLagSeconds;
    const hasEarlierWrites = durableMs < (this.#unprotectedRestartMs ?? -Infinity);
    const mechanism: Verdict = hasEarlierWrites
      ? { reason: "EarlierRun" }
      : (this.syncServer?.verdict ??
        (this.proxies.length > 0 ? this.#replyVerdict : this.#barriers.verdict));
    const { waitFor } = this.#live.config.barrier;
    const failure = problemOf(this.checks.list(), "Verification")?.message;
    const protection = protectionOf(
      { ...mechanism, failure },
      this.inspector?.latest,
      files,
      waitFor,
    );
    return { durable: protection.state === "Protected", ...protection };
  }

  async metrics(): Promise<{ readonly contentType: string; readonly text: string }> {
    return { contentType: this.#metrics.registry.contentType, text: await this.#metricsText() };
  }
}
