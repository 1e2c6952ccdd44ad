import type { Verification } from "../replica/verify/bucket-repair.ts";
import type { Clock } from "../base/clock.ts";
import { Scope } from "../base/concurrency/scope.ts";
import { sharedCall } from "../base/concurrency/shared-call.ts";
import { MetaMasterError } from "../base/errors.ts";
import type { ReplyProxy } from "../durability/reply-proxy.ts";
import type { SyncServer } from "../durability/sync-server.ts";
import type { AdoptionPhase } from "../member/adoption.ts";
import type { ServedMember } from "../http/served-member.ts";
import type { CertificateFiles } from "../http/certificate-files.ts";
import {
  statusDocument,
  type AcknowledgedWrites,
  type ProcessFacts,
  type StatusDocument,
} from "../http/status-document.ts";
import { Resumption, resumeRefusal } from "../member/roles/halted.ts";
import { haltReasons, mayEndByItself, type Halt } from "../member/halt-reasons.ts";
import type { Member, MemberStatus } from "../member/member.ts";
import { RoleBoard } from "../member/role-board.ts";
import type { MemberMetrics } from "../metrics/member-metrics.ts";
import type { Gate } from "../pod/gate.ts";
import type { MasterProbes } from "../pod/master-probes.ts";
import type { MadeMember } from "./make-member.ts";

/** The primary checks `cluster.json` this often. */
const HALT_RETRY_MS = 30_000;
/** Collecting the metrics takes a few milliseconds. */
const METRICS_EVERY_MS = 200;

interface Started extends MadeMember {
  readonly clusterUid: string;
  /** Why calls to the bucket fail at the moment. */
  readonly bucketError: () => string | undefined;
}

interface RunningMemberDeps {
  readonly clock: Clock;
  readonly gate: Gate | undefined;
}

/**
 * The member as HTTP shows it. It exists before the `Member` does, so that status, metrics and
 * `resume` also work while the process waits for the bucket.
 */
export class RunningMember implements ServedMember {
  readonly name: string;
  readonly board: RoleBoard;
  readonly gate: Gate | undefined;
  readonly #metrics: MemberMetrics;
  readonly #metricsText: () => Promise<string>;
  readonly #facts: ProcessFacts;
  readonly #clock: Clock;
  readonly #resumption = new Resumption();
  #started: Started | undefined;
  #halt: Halt | undefined;
  /** See manual-wal-flush.ts. */
  hasManualWalFlush = false;
  /** Set before the member starts. */
  proxies: readonly Pick<ReplyProxy, "isListening" | "lastError" | "quiesce">[] = [];
  /** Set before the member starts, with `durability: OnSync`. */
  syncServer: Pick<SyncServer, "protection" | "masterStarting"> | undefined;
  /** Set before the member starts, with `durability: OnReply` in a pod. */
  preStop: ServedMember["preStop"];
  /** Set before the member starts, with `gate: HoldProcess`. */
  probes: MasterProbes | undefined;
  /** Set before the member starts, with `http.tlsDirectory`. */
  certificate: Pick<CertificateFiles, "lastError"> | undefined;
  /** Why earlier credentials, keys or an earlier CA are in use. */
  filesWarning: string | undefined;
  /** What the process waits for before the member can start. */
  lastError: string | undefined;

  constructor(name: string, facts: ProcessFacts, metrics: MemberMetrics, deps: RunningMemberDeps) {
    const { clock, gate } = deps;
    this.name = name;
    this.board = new RoleBoard(clock);
    this.gate = gate;
    this.#facts = facts;
    this.#clock = clock;
    this.#metrics = metrics;
    this.#metricsText = sharedCall(clock, METRICS_EVERY_MS, () => metrics.registry.metrics());
    this.board.enter("Syncing", "connecting to the bucket");
    metrics.watch({
      status: () => this.memberStatus,
      followedWalBytes: () => this.#started?.followedWalBytes(),
      verification: () => this.#verification,
      protectsWrites: () =>
        ["Async", "NoSyncYet"].includes(this.#acknowledgedWrites?.reason ?? "")
          ? undefined
          : this.#acknowledgedWrites?.durable,
      wallMs: () => clock.wallMs(),
    });
  }

  start(started: Started): void {
    this.#started = started;
    this.lastError = undefined;
  }

  /**
   * Halts before the member has started, until `resume` or until a primary may have repaired the
   * cause. Rejects with the signal's reason. The halt is not recorded on the disk, because every
   * start checks its cause again.
   */
  async stayHalted(halt: Halt, signal: AbortSignal): Promise<void> {
    this.#halt = halt;
    this.lastError = undefined;
    this.board.enter("Halted", `${halt.reason}: ${halt.message}`);
    const scope = new Scope(signal);
    try {
      const retried = mayEndByItself(halt) ? [this.#clock.sleep(HALT_RETRY_MS, scope.signal)] : [];
      await Promise.race([this.#resumption.wait(scope.signal), ...retried]);
    } finally {
      scope.abort(new Error("the halt has ended"));
    }
    this.#halt = undefined;
    this.board.enter("Syncing", `resumed after ${halt.reason}`);
  }

  get primary(): MemberStatus["primary"] {
    return this.#started?.member.status.primary;
  }

  get generation(): string | undefined {
    return this.#started?.member.generation;
  }

  started(): Member {
    if (this.#started !== undefined) return this.#started.member;
    throw new MetaMasterError(
      "NotPrimary",
      `Member ${this.name} is still connecting to the bucket.`,
      { hint: "Ask the primary, or try again once `metamaster status` shows a role." },
    );
  }

  resume(reason: string): void {
    if (this.#started !== undefined) {
      this.#started.member.resume(reason);
      return;
    }
    const refusal = resumeRefusal(this.#halt, reason, false);
    if (refusal !== undefined) throw refusal;
    this.#resumption.resume();
  }

  get memberStatus(): MemberStatus {
    if (this.#started !== undefined) {
      const { member, bucketError } = this.#started;
      const { status } = member;
      const lastError =
        status.lastError ??
        this.#proxyError ??
        bucketError() ??
        this.#damageError ??
        this.certificate?.lastError;
      return { ...status, lastError };
    }
    const halt = this.#halt;
    return {
      member: this.name,
      role: this.board.state,
      history: this.board.history,
      primary: undefined,
      position: undefined,
      ship: undefined,
      halt: halt && { ...halt, ...haltReasons[halt.reason] },
      lastError: this.lastError ?? this.certificate?.lastError,
      writeError: undefined,
      failovers: [],
      restarts: 0,
      fencedTotal: 0,
      masterRunning: false,
      canTakeOver: false,
      ineligibleReason: undefined,
    };
  }

  get #verification(): Verification | undefined {
    if (this.#started === undefined) return undefined;
    const { verifier, bucketRepair } = this.#started;
    const { damagedObjects, lostObjects, lastLoss } = bucketRepair;
    return { ...verifier.status, damagedObjects, lostObjects, lastLoss };
  }

  get #damageError(): string | undefined {
    const [object] = this.#verification?.damagedObjects ?? [];
    return object && `The object ${object} in the bucket is damaged or archived.`;
  }

  get #proxyError(): string | undefined {
    return this.proxies.find(({ lastError }) => lastError !== undefined)?.lastError;
  }

  status(): StatusDocument {
    const { memberStatus } = this;
    return statusDocument(memberStatus, this.#facts, {
      clusterUid: this.#started?.clusterUid,
      bucketError: memberStatus.writeError ?? this.#started?.bucketError(),
      warning: this.filesWarning,
      verification: this.#verification,
      acknowledgedWrites: this.#acknowledgedWrites,
    });
  }

  get #replyProtection(): AcknowledgedWrites["reason"] {
    if (!this.proxies.every(({ isListening }) => isListening)) return "MasterStarting";
    if (this.adoption !== undefined) return "Adopting";
    return this.hasManualWalFlush ? "ManualWalFlush" : "OnReply";
  }

  get #acknowledgedWrites(): AcknowledgedWrites | undefined {
    if (this.board.state.role !== "Primary") return undefined;
    const reason =
      this.syncServer?.protection ?? (this.proxies.length === 0 ? "Async" : this.#replyProtection);
    return { durable: reason === "OnReply" || reason === "OnSync", reason };
  }

  get adoption(): AdoptionPhase | undefined {
    return this.#started?.member.adoption;
  }

  async metrics(): Promise<{ readonly contentType: string; readonly text: string }> {
    return { contentType: this.#metrics.registry.contentType, text: await this.#metricsText() };
  }
}
