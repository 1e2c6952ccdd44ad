import type { Verification } from "../../replica/verify/bucket-repair.ts";
import { collectDefaultMetrics, Counter, Gauge, Histogram, Registry } from "prom-client";
import { standardError, standardOutput } from "../../base/output.ts";
import type { Problem } from "../../../../api/src/problems.ts";
import type { BucketObserver, ObservedCall } from "../../bucket/observed-bucket.ts";
import type { FailoverRecord } from "../../member/status/failover-record.ts";
import type { MemberStatus } from "../../member/status/member-status.ts";
import type { CheckpointReason } from "../../replica/ship/ship-types.ts";
import type { ShipMetrics } from "../../replica/ship/ship-config.ts";
import { failoverParts } from "./failover-parts.ts";
import { RecentMaximum } from "../../base/recent-maximum.ts";

const ROLES = ["Syncing", "Standby", "Promoting", "Primary", "Fencing", "Halted"] as const;

/** RocksDB 10.4.2 replayed 27 MB of WAL in 166 to 338 ms, in our own measurement. */
const REPLAY_BYTES_PER_SECOND = 80e6;

const SECONDS = [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30];

export interface MemberMetricsDeps {
  readonly status: () => MemberStatus;
  readonly problems: () => readonly Problem[];
  /** Size of the WAL that a standby holds; undefined on a primary. */
  readonly followedWalBytes: () => number | undefined;
  /** Undefined until the member has started. */
  readonly verification: () => Verification | undefined;
  /** Undefined unless this is a primary that should protect acknowledged writes. */
  readonly protectsWrites: () => boolean | undefined;
  readonly wallMs: () => number;
  /** 0: this member's settings allow no successor. */
  readonly detectionMs: number;
  /** `barrier.waitFor` is `Standby`. */
  readonly wantsTails: boolean;
}

/** The metrics of a member. `make docs` writes docs/reference/metrics.md from them. */
export class MemberMetrics implements BucketObserver, ShipMetrics {
  readonly registry = new Registry();
  readonly #described: { name: string; type: string; labels: readonly string[]; help: string }[] =
    [];
  readonly #walSinceCheckpoint = { bytes: 0 };
  readonly #bucketRequests = this.#counter(
    "bucket_requests_total",
    "Requests to the bucket, including retries",
    ["operation", "outcome"],
  );
  readonly #bucketBytes = this.#counter(
    "bucket_bytes_total",
    "Bytes sent to and received from the bucket",
    ["operation", "direction"],
  );
  readonly #bucketSeconds = this.#histogram(
    "bucket_request_duration_seconds",
    "Duration of a request to the bucket",
    SECONDS,
    ["operation"],
  );
  readonly #bucketRetries = this.#counter(
    "bucket_retries_total",
    "Failed requests to the bucket that were retried",
    ["operation", "code"],
  );
  readonly #bucketRepeats = this.#counter(
    "bucket_repeats_total",
    "Slow requests to the bucket that were sent again before an answer came",
    ["operation"],
  );
  readonly #walBytes = this.#counter(
    "wal_shipped_bytes_total",
    "WAL bytes uploaded to the bucket",
    ["database"],
  );
  readonly #gaps = this.#counter("wal_gaps_total", "Gaps in a WAL, which a checkpoint closed", [
    "database",
  ]);
  readonly #tables = this.#counter(
    "tables_uploaded_total",
    "Tables of checkpoints; reused: the bucket already had them",
    ["reused"],
  );
  readonly #tableBytes = this.#counter("table_bytes_total", "Bytes of the tables of checkpoints", [
    "reused",
  ]);
  readonly #checkpoints = this.#counter("checkpoints_total", "Checkpoints written", ["reason"]);
  readonly #checkpointSeconds = this.#histogram(
    "checkpoint_duration_seconds",
    "Duration of a checkpoint",
    [0.01, 0.05, 0.1, 0.5, 1, 5, 15, 60, 300],
    [],
  );
  readonly #barrierSeconds = this.#histogram(
    "barrier_duration_seconds",
    "Duration of a barrier",
    SECONDS,
    [],
  );
  readonly #failovers = this.#counter(
    "failovers_total",
    "Number of times this member became primary",
    ["kind"],
  );
  readonly #failoverSeconds = this.#gauge(
    "last_failover_seconds",
    "Duration of each phase of this member's last takeover",
    ["part"],
  );
  readonly #quarantines = this.#counter(
    "quarantines_total",
    "Number of times this member moved diverged data to quarantine",
    [],
  );
  readonly #drops = this.#counter(
    "successor_drops_total",
    "Number of times this member dropped its successor, also one that was stopped",
    [],
  );
  readonly #grantAges = new RecentMaximum();

  constructor(version: string) {
    this.#gauge("build_info", "Always 1; the label has the version", ["version"]).set(
      { version },
      1,
    );
  }

  /** Adds the metrics that are read at each scrape, and those of the process. */
  watch(deps: MemberMetricsDeps, { process } = { process: true }): void {
    if (process) collectDefaultMetrics({ register: this.registry });
    const { status } = deps;
    this.#read("role", "1 for the current role, 0 for the others", ["role"], (gauge) => {
      const { role } = status().role;
      for (const each of ROLES) gauge.set({ role: each }, each === role ? 1 : 0);
    });
    this.#read("epoch", "Epoch of the newest claim that this member has seen", [], (gauge) => {
      const { role, primary } = status();
      gauge.set(role.epoch ?? primary?.epoch ?? 0);
    });
    this.#read(
      "slot",
      "Newest slot of the log that a standby has applied or a primary has written; -1: none",
      [],
      (gauge) => gauge.set(status().position?.slot ?? -1),
    );
    this.#watchLag(deps);
    this.#readIfKnown(
      "acknowledged_writes_durable",
      "1 if `durability: OnSync` or `OnReply` is proven on this primary, 0 if it is not in force; absent until a write was seen",
      () => {
        const isDurable = deps.protectsWrites();
        return isDurable === undefined ? undefined : Number(isDurable);
      },
    );
    this.#read("snapshot_age_seconds", "Time since this primary's last checkpoint", [], (gauge) => {
      gauge.reset();
      const atMs = status().ship?.lastCheckpointWallMs;
      if (atMs === undefined) gauge.remove();
      else gauge.set(Math.max(0, deps.wallMs() - atMs) / 1000);
    });
    this.#read(
      "predicted_replay_seconds",
      "Estimated time that RocksDB would need to replay the WAL if it were opened now",
      [],
      (gauge) =>
        gauge.set(
          (deps.followedWalBytes() ?? this.#walSinceCheckpoint.bytes) / REPLAY_BYTES_PER_SECOND,
        ),
    );
    this.#read("halted", "1 while the member is halted for this reason", ["reason"], (gauge) => {
      gauge.reset();
      const { halt } = status();
      if (halt !== undefined) gauge.set({ reason: halt.reason }, 1);
    });
    this.#watchProblems(deps);
    this.#watchLease(deps);
    this.#watchSuccessor(deps);
    this.#watchVerification(deps);
    this.#watchOutput();
    this.#readCounter(
      "fenced_total",
      "Number of times this member lost leadership because it could not renew it or another member claimed",
      () => status().fencedTotal,
    );
    this.#readCounter(
      "master_restarts_total",
      "Number of times the master was restarted in place",
      () => status().restarts,
    );
  }

  #watchLag({ status }: MemberMetricsDeps): void {
    this.#read(
      "durable_lag_seconds",
      "Age of the oldest write that is not uploaded yet",
      [],
      (gauge) => gauge.set(status().ship?.durableLagSeconds ?? 0),
    );
    this.#read(
      "durable_lag_bytes",
      "Bytes of WALs, tables and other files that are not uploaded yet",
      [],
      (gauge) => gauge.set(status().ship?.durableLagBytes ?? 0),
    );
    this.#readIfKnown(
      "download_lag_bytes",
      "Bytes of uploaded tables that this standby has not downloaded yet",
      () => status().downloadLagBytes,
    );
    this.#read(
      "retained_bytes",
      "Bytes of files that are kept on disk only until they are uploaded",
      [],
      (gauge) => gauge.set(status().ship?.retainedBytes ?? 0),
    );
  }

  #watchProblems({ problems }: MemberMetricsDeps): void {
    const labels = ["source", "severity", "code"];
    this.#read("problem", "1 while the status lists this problem", labels, (gauge) => {
      gauge.reset();
      for (const { source, severity, code } of problems()) gauge.set({ source, severity, code }, 1);
    });
  }

  #watchLease({ status }: MemberMetricsDeps): void {
    this.#read(
      "primary_without_lease",
      "1 while this primary can't renew its Kubernetes Lease, and only the log keeps it alive",
      [],
      (gauge) => gauge.set(Number(status().isWithoutLease)),
    );
  }

  #watchSuccessor({ status, wallMs, detectionMs, wantsTails }: MemberMetricsDeps): void {
    const onPrimary = (value: boolean): number | undefined =>
      status().role.role === "Primary" ? Number(value) : undefined;
    this.#readIfKnown(
      "has_successor",
      "1 if this primary has a successor, 0 if not; absent if its settings allow none",
      () => (detectionMs > 0 ? onPrimary(status().successor?.member !== undefined) : undefined),
    );
    this.#readIfKnown(
      "successor_has_tails",
      "1 if this primary's barriers wait for the tails, 0 if for the bucket; only with `waitFor: Standby`",
      () => (wantsTails ? onPrimary(status().successor?.hasTails === true) : undefined),
    );
    this.#readIfKnown(
      "grant_age_max_seconds",
      "Greatest age of the successor's grant in the last 1 to 2 minutes; at 2/3 of the detection time the master is killed",
      () => this.#grantAges.at(wallMs()),
    );
    this.#readIfKnown(
      "failover_detection_seconds",
      "`failover.detection`; absent if the settings allow no successor",
      () => (detectionMs > 0 ? detectionMs / 1000 : undefined),
    );
    this.#readIfKnown(
      "waiting_for_tails",
      "1 while this standby can't take over, because acknowledged writes may be only in the tails",
      () => Number(status().successor?.waitsFor !== undefined),
    );
    this.#read(
      "successor_problem",
      "1 while the status shows this reason for a missing successor or missing tails",
      ["reason"],
      (gauge) => {
        gauge.reset();
        const reason = status().successor?.problem?.reason;
        if (reason !== undefined) gauge.set({ reason }, 1);
      },
    );
  }

  #watchOutput(): void {
    const name = "output_dropped_lines_total";
    const help = "Lines that were dropped because standard output or standard error was not read";
    this.#describe("counter", name, help, ["source"]);
    const counter: Counter = new Counter({
      name: `metamaster_${name}`,
      help,
      labelNames: ["source"],
      registers: [this.registry],
      collect: () => {
        counter.reset();
        for (const source of ["sidecar", "master"] as const)
          counter.inc({ source }, standardOutput.dropped[source] + standardError.dropped[source]);
      },
    });
  }

  #watchVerification({ verification, wallMs }: MemberMetricsDeps): void {
    this.#read(
      "verification_age_seconds",
      "Time since all files on this disk were last compared with the log",
      [],
      (gauge) => {
        const atMs = verification()?.completedWallMs;
        if (atMs === undefined) gauge.remove();
        else gauge.set(Math.max(0, wallMs() - atMs) / 1000);
      },
    );
    this.#read(
      "damaged_files",
      "Damaged files on this disk that are not repaired yet",
      [],
      (gauge) => gauge.set(verification()?.damaged.length ?? 0),
    );
    this.#read(
      "damaged_objects",
      "Damaged or archived objects in the bucket that this primary has not replaced yet",
      [],
      (gauge) => gauge.set(verification()?.damagedObjects.length ?? 0),
    );
    this.#readCounter(
      "lost_objects_total",
      "Objects that a restore needs and that the bucket had lost, damaged or archived",
      () => verification()?.lostObjects ?? 0,
    );
    this.#readCounter(
      "repaired_files_total",
      "Damaged files on this disk that were replaced by the bucket's copy",
      () => verification()?.repaired ?? 0,
    );
  }

  /** For the requests in the status. */
  onBucketCall: ((call: ObservedCall) => void) | undefined;

  onCall(call: ObservedCall): void {
    const { operation, outcome, durationMs, bytesSent, bytesReceived } = call;
    this.onBucketCall?.(call);
    this.#bucketRequests.inc({ operation, outcome });
    this.#bucketSeconds.observe({ operation }, durationMs / 1000);
    if (bytesSent > 0) this.#bucketBytes.inc({ operation, direction: "sent" }, bytesSent);
    if (bytesReceived > 0)
      this.#bucketBytes.inc({ operation, direction: "received" }, bytesReceived);
  }

  retried(operation: string, code: string): void {
    this.#bucketRetries.inc({ operation, code });
  }

  repeated(operation: string): void {
    this.#bucketRepeats.inc({ operation });
  }

  /** For the evidence of barriers, and the requests in the status. */
  onWalShipped: (() => void) | undefined;

  walShipped(database: string, bytes: number): void {
    this.onWalShipped?.();
    this.#walBytes.inc({ database }, bytes);
    this.#walSinceCheckpoint.bytes += bytes;
  }

  tableUploaded(bytes: number, reused: boolean): void {
    this.#tables.inc({ reused: String(reused) });
    this.#tableBytes.inc({ reused: String(reused) }, bytes);
  }

  checkpointed(reason: CheckpointReason, tookMs: number): void {
    this.#checkpoints.inc({ reason });
    this.#checkpointSeconds.observe(tookMs / 1000);
    this.#walSinceCheckpoint.bytes = 0;
  }

  barrierServed(waitedMs: number): void {
    this.#barrierSeconds.observe(waitedMs / 1000);
  }

  /** Shards come and go, and their series would grow without a limit. */
  databaseRemoved(database: string): void {
    for (const counter of [this.#walBytes, this.#gaps]) counter.remove({ database });
  }

  gapFound(database: string): void {
    this.#gaps.inc({ database });
  }

  becamePrimary(record: FailoverRecord): void {
    this.#failovers.inc({ kind: record.kind });
    for (const [part, ms] of failoverParts(record)) this.#failoverSeconds.set({ part }, ms / 1000);
  }

  grantAged(ageMs: number, wallMs: number): void {
    this.#grantAges.add(Math.round(ageMs) / 1000, wallMs);
  }

  successorDropped(): void {
    this.#drops.inc();
  }

  quarantined(): void {
    this.#quarantines.inc();
  }

  /** For the reference. */
  describe(): { name: string; type: string; labels: readonly string[]; help: string }[] {
    return this.#described;
  }

  #counter<L extends string>(name: string, help: string, labelNames: L[]): Counter<L> {
    this.#describe("counter", name, help, labelNames);
    return new Counter({
      name: `metamaster_${name}`,
      help,
      labelNames,
      registers: [this.registry],
    });
  }

  #gauge<L extends string>(name: string, help: string, labelNames: L[]): Gauge<L> {
    this.#describe("gauge", name, help, labelNames);
    return new Gauge({ name: `metamaster_${name}`, help, labelNames, registers: [this.registry] });
  }

  #histogram<L extends string>(
    name: string,
    help: string,
    buckets: number[],
    labelNames: L[],
  ): Histogram<L> {
    this.#describe("histogram", name, help, labelNames);
    return new Histogram({
      name: `metamaster_${name}`,
      help,
      buckets,
      labelNames,
      registers: [this.registry],
    });
  }

  #read<L extends string>(
    name: string,
    help: string,
    labelNames: L[],
    collect: (gauge: Gauge<L>) => void,
  ): void {
    this.#describe("gauge", name, help, labelNames);
    const gauge: Gauge<L> = new Gauge<L>({
      name: `metamaster_${name}`,
      help,
      labelNames,
      registers: [],
      collect: () => collect(gauge),
    });
    this.registry.registerMetric(gauge);
  }

  #readIfKnown(name: string, help: string, read: () => number | undefined): void {
    this.#read(name, help, [], (gauge) => {
      const value = read();
      if (value === undefined) gauge.remove();
      else gauge.set(value);
    });
  }

  #readCounter(name: string, help: string, value: () => number): void {
    this.#describe("counter", name, help, []);
    const counter: Counter = new Counter({
      name: `metamaster_${name}`,
      help,
      registers: [],
      collect: () => {
        counter.reset();
        counter.inc(value());
      },
    });
    this.registry.registerMetric(counter);
  }

  #describe(type: string, name: string, help: string, labels: readonly string[]): void {
    this.#described.push({ name: `metamaster_${name}`, type, labels, help });
  }
}
