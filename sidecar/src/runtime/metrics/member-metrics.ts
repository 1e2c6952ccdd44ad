import type { Verification } from "../../replica/verify/bucket-repair.ts";
import { collectDefaultMetrics, Counter, Gauge, Histogram, Registry } from "prom-client";
import { standardError, standardOutput } from "../../base/output.ts";
import type { Problem } from "../../../../api/src/problems.ts";
import type { BucketObserver, ObservedCall } from "../../bucket/observed-bucket.ts";
import type { FailoverRecord } from "../../member/status/failover-record.ts";
import type { MemberStatus } from "../../member/member-status.ts";
import type { CheckpointReason } from "../../replica/ship/ship-types.ts";
import type { ShipMetrics } from "../../replica/ship/ship-config.ts";
import { phasesOf } from "../../../../api/src/takeover.ts";
import { RecentMaximum } from "../../base/recent-maximum.ts";

const ROLES = ["Syncing", "Standby", "Promoting", "Primary", "Fencing", "Halted"] as const;

/**
 * The assumed speed of WAL replay. RocksDB 10.4.2 replayed 27 MB of WAL in 166 to 338 ms, in our
 * own measurement.
 */
const REPLAY_BYTES_PER_SECOND = 80e6;

/** The histogram boundaries for the latency of requests and barriers. */
const SECONDS = [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30];

/** How many barriers may wait to be counted if nobody reads the metrics. */
const UNCOUNTED_MAX = 256;

export interface MemberMetricsDeps {
  readonly status: () => MemberStatus;
  readonly problems: () => readonly Problem[];
  /** Returns the size of the WALs that a standby holds, or undefined in other roles. */
  readonly followedWalBytes: () => number | undefined;
  /**
   * Returns the results of the checks for damage, or undefined until the member has reached the
   * bucket.
   */
  readonly verification: () => Verification | undefined;
  /**
   * Returns whether acknowledged writes are protected. Returns undefined unless this is a primary
   * that should protect them.
   */
  readonly protectsWrites: () => boolean | undefined;
  readonly wallMs: () => number;
  /** The setting `failover.detection`, or 0 if this member's settings allow no successor. */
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
  /** What each write adds to the metrics. Counting it in batches takes much less time. */
  readonly #uncounted = { walBytes: new Map<string, number>(), barrierMs: [] as number[] };
  readonly #bucketRequests = this.#addCounter(
    "bucket_requests_total",
    "Requests to the bucket, including retries",
    ["operation", "outcome"],
  );
  readonly #bucketBytes = this.#addCounter(
    "bucket_bytes_total",
    "Bytes sent to and received from the bucket",
    ["operation", "direction"],
  );
  readonly #bucketSeconds = this.#addHistogram(
    "bucket_request_duration_seconds",
    "Duration of a request to the bucket",
    SECONDS,
    ["operation"],
  );
  readonly #bucketRetries = this.#addCounter(
    "bucket_retries_total",
    "Failed requests to the bucket that were retried",
    ["operation", "code"],
  );
  readonly #bucketRepeats = this.#addCounter(
    "bucket_repeats_total",
    "Slow requests to the bucket that were sent again before an answer came",
    ["operation"],
  );
  readonly #walBytes = this.#addCounter(
    "wal_shipped_bytes_total",
    "WAL bytes uploaded to the bucket",
    ["database"],
    { collect: () => this.#countWrites() },
  );
  readonly #gaps = this.#addCounter(
    "wal_gaps_total",
    "Gaps that this primary found in a WAL. A checkpoint closes each gap",
    ["database"],
  );
  readonly #tables = this.#addCounter(
    "tables_uploaded_total",
    "Tables (SST files) stored for checkpoints. `reused` is true for those that the bucket already had",
    ["reused"],
  );
  readonly #tableBytes = this.#addCounter(
    "table_bytes_total",
    "Bytes of the tables stored for checkpoints. `reused` is true for those that the bucket already had",
    ["reused"],
  );
  readonly #checkpoints = this.#addCounter("checkpoints_total", "Checkpoints written", ["reason"]);
  readonly #checkpointSeconds = this.#addHistogram(
    "checkpoint_duration_seconds",
    "Duration of a checkpoint",
    [0.01, 0.05, 0.1, 0.5, 1, 5, 15, 60, 300],
    [],
  );
  readonly #barrierSeconds = this.#addHistogram(
    "barrier_duration_seconds",
    "Time that a barrier waited until the writes were durable",
    SECONDS,
    [],
    { collect: () => this.#countWrites() },
  );
  readonly #failovers = this.#addCounter(
    "failovers_total",
    "Number of times this member became primary",
    ["kind"],
  );
  #takeoverEpoch: number | undefined;
  readonly #failoverSeconds = this.#addGauge(
    "last_failover_seconds",
    "Duration of each phase of this member's last takeover, from when clients were last served",
    ["part"],
  );
  readonly #quarantines = this.#addCounter(
    "quarantines_total",
    "Number of times this member moved data that the log lacks to quarantine",
    [],
  );
  readonly #drops = this.#addCounter(
    "successor_drops_total",
    "Number of times this member dropped its successor, including a successor that was shut down",
    [],
  );
  readonly #grantAges = new RecentMaximum();

  constructor(version: string) {
    this.#addGauge("build_info", "Always 1. The label has MetaMaster's version", ["version"]).set(
      { version },
      1,
    );
  }

  /**
   * Registers the metrics that are read from `deps` at each scrape. Also registers the standard
   * metrics of a Node.js process, unless `process` is false.
   */
  watch(deps: MemberMetricsDeps, { process } = { process: true }): void {
    if (process) collectDefaultMetrics({ register: this.registry });

    const { status } = deps;
    this.#addScrapedGauge("role", "1 for the current role, 0 for the others", ["role"], (gauge) => {
      const { role } = status().role;
      for (const each of ROLES) gauge.set({ role: each }, each === role ? 1 : 0);
    });
    this.#addScrapedGauge(
      "epoch",
      "Epoch of the newest claim that this member has seen",
      [],
      (gauge) => {
        const { role, primary } = status();
        gauge.set(role.epoch ?? primary?.epoch ?? 0);
      },
    );
    this.#addScrapedGauge(
      "slot",
      "Newest slot of the log that a standby has applied or a primary has written, or -1 if there is none",
      [],
      (gauge) => gauge.set(status().position?.slot ?? -1),
    );

    this.#watchLag(deps);
    this.#addOptionalGauge(
      "acknowledged_writes_durable",
      "1 if this primary has evidence that `durability: OnSync` or `OnReply` protects acknowledged writes, otherwise 0. Absent until a write has been seen",
      () => {
        const isDurable = deps.protectsWrites();
        return isDurable === undefined ? undefined : Number(isDurable);
      },
    );
    this.#addScrapedGauge(
      "snapshot_age_seconds",
      "Time since this primary's last checkpoint",
      [],
      (gauge) => {
        gauge.reset();
        const atMs = status().ship?.lastCheckpointWallMs;
        if (atMs === undefined) gauge.remove();
        else gauge.set(Math.max(0, deps.wallMs() - atMs) / 1000);
      },
    );
    this.#addScrapedGauge(
      "predicted_replay_seconds",
      "Estimated time that RocksDB would need to replay the WAL if it were opened now. A primary counts only the WAL since its last checkpoint",
      [],
      (gauge) =>
        gauge.set(
          (deps.followedWalBytes() ?? this.#walSinceCheckpoint.bytes) / REPLAY_BYTES_PER_SECOND,
        ),
    );

    this.#addScrapedGauge(
      "halted",
      "1 while the member is halted for this reason",
      ["reason"],
      (gauge) => {
        gauge.reset();
        const { halt } = status();
        if (halt !== undefined) gauge.set({ reason: halt.reason }, 1);
      },
    );
    this.#watchProblems(deps);
    this.#watchLease(deps);
    this.#watchSuccessor(deps);
    this.#watchBacklog(deps);
    this.#watchVerification(deps);
    this.#watchOutput();

    this.#addScrapedCounter(
      "fenced_total",
      "Number of times this member stopped being primary without handing over, usually because another member took over",
      () => status().fencedTotal,
    );
    this.#addScrapedCounter(
      "master_pauses_total",
      "Number of times the master was paused because this primary could not renew its leadership in time",
      () => status().pauses,
    );
    this.#addScrapedCounter(
      "master_restarts_total",
      "Number of times the master was restarted on this member, without a failover",
      () => status().restarts,
    );
  }

  /** Registers the gauges for data that is not uploaded or downloaded yet. */
  #watchLag({ status }: MemberMetricsDeps): void {
    this.#addScrapedGauge(
      "durable_lag_seconds",
      "Age of the oldest write that is not uploaded yet",
      [],
      (gauge) => gauge.set(status().ship?.durableLagSeconds ?? 0),
    );
    this.#addScrapedGauge(
      "durable_lag_bytes",
      "Bytes of WALs, tables and other files that are not uploaded yet",
      [],
      (gauge) => gauge.set(status().ship?.durableLagBytes ?? 0),
    );
    this.#addOptionalGauge(
      "download_lag_bytes",
      "Bytes of uploaded tables that this standby has not downloaded yet",
      () => status().downloadLagBytes,
    );
    this.#addScrapedGauge(
      "retained_bytes",
      "Bytes of files that are kept on disk only until they are uploaded",
      [],
      (gauge) => gauge.set(status().ship?.retainedBytes ?? 0),
    );
  }

  /** Registers the gauge that has one series for each current problem. */
  #watchProblems({ problems }: MemberMetricsDeps): void {
    const labels = ["source", "severity", "code"];
    this.#addScrapedGauge("problem", "1 while the status lists this problem", labels, (gauge) => {
      gauge.reset();
      for (const { source, severity, code } of problems()) gauge.set({ source, severity, code }, 1);
    });
  }

  /** Registers the gauge that shows whether a primary runs without its Kubernetes Lease. */
  #watchLease({ status }: MemberMetricsDeps): void {
    this.#addScrapedGauge(
      "primary_without_lease",
      "1 while this primary can't renew its Kubernetes Lease, and stays primary only by writing to the log",
      [],
      (gauge) => gauge.set(Number(status().isWithoutLease)),
    );
  }

  /** Registers the gauges about the successor and the tails. */
  #watchSuccessor({ status, wallMs, detectionMs, wantsTails }: MemberMetricsDeps): void {
    const onPrimary = (value: boolean): number | undefined =>
      status().role.role === "Primary" ? Number(value) : undefined;
    this.#addOptionalGauge(
      "has_successor",
      "1 if this primary has a successor, otherwise 0. Absent if its settings allow no successor",
      () => (detectionMs > 0 ? onPrimary(status().successor?.member !== undefined) : undefined),
    );
    this.#addOptionalGauge(
      "successor_has_tails",
      "1 if this primary's barriers wait for the tails on its own disk and the successor's, 0 if they wait for the bucket. Present only with `barrier.waitFor: Standby`, and if the settings allow a successor",
      () =>
        wantsTails && detectionMs > 0
          ? onPrimary(status().successor?.hasTails === true)
          : undefined,
    );
    this.#addOptionalGauge(
      "successor_lag_seconds",
      "Upper bound for the age of the oldest write that the successor doesn't have yet. Present only while barriers wait for the tails",
      () => status().ship?.successorLagSeconds,
    );
    this.#addOptionalGauge(
      "grant_age_max_seconds",
      "Longest time in the last 1 to 2 minutes since the primary sent a ping that the successor answered. If this time reaches 2/3 of `failover.detection`, the primary pauses its master",
      () => this.#grantAges.at(wallMs()),
    );
    this.#addOptionalGauge(
      "failover_detection_seconds",
      "Value of the setting `failover.detection`. Absent if the settings allow no successor",
      () => (detectionMs > 0 ? detectionMs / 1000 : undefined),
    );
    this.#addOptionalGauge(
      "waiting_for_tails",
      "1 while this standby can't take over, because acknowledged writes may be only in the tails",
      () => Number(status().successor?.waitsFor !== undefined),
    );
    this.#addScrapedGauge(
      "successor_problem",
      "1 while the status reports this reason why there is no successor, or why barriers can't use the tails",
      ["reason"],
      (gauge) => {
        gauge.reset();
        const reason = status().successor?.problem?.reason;
        if (reason !== undefined) gauge.set({ reason }, 1);
      },
    );
  }

  /** Registers the gauges about the writes that only the two tails have during an outage. */
  #watchBacklog({ status }: MemberMetricsDeps): void {
    this.#addOptionalGauge(
      "backlog_bytes",
      "Bytes of the acknowledged writes that only this primary and its successor have. Present only while the bucket is unavailable or far behind",
      () => status().successor?.backlog?.bytes,
    );
    this.#addOptionalGauge(
      "backlog_max_bytes",
      "Size of the backlog at which writes wait: `barrier.maxBacklog`, or less if a disk has no more space",
      () => status().successor?.backlog?.maxBytes,
    );
    this.#addOptionalGauge(
      "backlog_age_seconds",
      "Age of the oldest write in the backlog",
      () => status().successor?.backlog?.ageSeconds,
    );
    this.#addOptionalGauge(
      "backlog_room_seconds",
      "Time until the backlog reaches a limit, at the present write rate and without uploads. Absent if it never would",
      () => status().successor?.backlog?.roomSeconds,
    );
  }

  /**
   * Registers the counter of the lines that were dropped from standard output and standard error.
   */
  #watchOutput(): void {
    const name = "output_dropped_lines_total";
    const help =
      "Output lines that were dropped because nothing was reading standard output or standard error";
    this.#addDescription("counter", name, help, ["source"]);
    const counter: Counter = new Counter({
      name: `metamaster_${name}`,
      help,
      labelNames: ["source"],
      registers: [this.registry],
      collect: () => {
        counter.reset();
        for (const source of ["sidecar", "master"] as const) {
          counter.inc({ source }, standardOutput.dropped[source] + standardError.dropped[source]);
        }
      },
    });
  }

  /** Registers the metrics about damage and repairs, on the disk and in the bucket. */
  #watchVerification({ verification, wallMs }: MemberMetricsDeps): void {
    this.#addScrapedGauge(
      "verification_age_seconds",
      "Time since all files on this disk were last compared with the log",
      [],
      (gauge) => {
        const atMs = verification()?.completedWallMs;
        if (atMs === undefined) gauge.remove();
        else gauge.set(Math.max(0, wallMs() - atMs) / 1000);
      },
    );
    this.#addScrapedGauge(
      "damaged_files",
      "Damaged files on this disk that are not repaired yet",
      [],
      (gauge) => gauge.set(verification()?.damaged.length ?? 0),
    );
    this.#addScrapedGauge(
      "damaged_objects",
      "Damaged or archived objects in the bucket that this primary has not replaced yet",
      [],
      (gauge) => gauge.set(verification()?.damagedObjects.length ?? 0),
    );
    this.#addScrapedCounter(
      "lost_objects_total",
      "Objects needed for a restore that were found to be missing, damaged or archived in the bucket",
      () => verification()?.lostObjects ?? 0,
    );
    this.#addScrapedCounter(
      "repaired_files_total",
      "Damaged files on this disk that were replaced by the bucket's copy",
      () => verification()?.repaired ?? 0,
    );
  }

  /**
   * Called for each request to the bucket, so that the status can estimate the requests per month.
   */
  onBucketCall: ((call: ObservedCall) => void) | undefined;

  /**
   * Records a finished request to the bucket, with its outcome, duration and bytes, and passes it
   * to `onBucketCall`.
   */
  onCall(call: ObservedCall): void {
    const { operation, outcome, durationMs, bytesSent, bytesReceived } = call;
    this.onBucketCall?.(call);
    this.#bucketRequests.inc({ operation, outcome });
    this.#bucketSeconds.observe({ operation }, durationMs / 1000);
    if (bytesSent > 0) this.#bucketBytes.inc({ operation, direction: "sent" }, bytesSent);
    if (bytesReceived > 0) {
      this.#bucketBytes.inc({ operation, direction: "received" }, bytesReceived);
    }
  }

  /** Counts the retry of a request to the bucket that failed with the error `code`. */
  recordRetry(operation: string, code: string): void {
    this.#bucketRetries.inc({ operation, code });
  }

  /** Counts a slow request to the bucket that was sent again before it was answered. */
  recordRepeat(operation: string): void {
    this.#bucketRepeats.inc({ operation });
  }

  /**
   * Called for each upload of WAL, so that the status can judge the protection of writes and
   * explain the request rate.
   */
  onWalShipped: (() => void) | undefined;

  /**
   * Counts uploaded WAL bytes, for the database and toward the predicted replay time, and calls
   * `onWalShipped`.
   */
  recordShippedWal(database: string, bytes: number): void {
    this.onWalShipped?.();
    const { walBytes } = this.#uncounted;
    walBytes.set(database, (walBytes.get(database) ?? 0) + bytes);
    this.#walSinceCheckpoint.bytes += bytes;
  }

  /**
   * Counts a table of a checkpoint, and its bytes. `reused` means that the bucket already had the
   * table.
   */
  tableUploaded(bytes: number, reused: boolean): void {
    this.#tables.inc({ reused: String(reused) });
    this.#tableBytes.inc({ reused: String(reused) }, bytes);
  }

  /**
   * Records a finished checkpoint and its duration, and resets the primary's predicted replay time.
   */
  checkpointed(reason: CheckpointReason, tookMs: number): void {
    this.#checkpoints.inc({ reason });
    this.#checkpointSeconds.observe(tookMs / 1000);
    this.#walSinceCheckpoint.bytes = 0;
  }

  /** Records how long a barrier took. */
  recordBarrier(waitedMs: number): void {
    if (this.#uncounted.barrierMs.push(waitedMs) >= UNCOUNTED_MAX) this.#countWrites();
  }

  /** Adds the uncounted writes to the WAL counter and the barrier histogram. A scrape calls it. */
  #countWrites(): void {
    const { walBytes, barrierMs } = this.#uncounted;
    for (const [database, bytes] of walBytes) this.#walBytes.inc({ database }, bytes);
    walBytes.clear();
    for (const ms of barrierMs.splice(0)) this.#barrierSeconds.observe(ms / 1000);
  }

  /**
   * Removes the series of a deleted database. Shards come and go, so the number of series would
   * otherwise grow without a limit.
   */
  databaseRemoved(database: string): void {
    this.#uncounted.walBytes.delete(database);
    for (const counter of [this.#walBytes, this.#gaps]) counter.remove({ database });
  }

  /** Counts a gap in a database's WAL. */
  gapFound(database: string): void {
    this.#gaps.inc({ database });
  }

  /**
   * Counts a takeover by this member, and records the duration of each of its phases. The member
   * reports a takeover again after each later phase, which only updates the durations.
   */
  recordTakeover(record: FailoverRecord): void {
    if (record.epoch !== this.#takeoverEpoch) this.#failovers.inc({ kind: record.kind });
    this.#takeoverEpoch = record.epoch;
    this.#failoverSeconds.reset();
    for (const [part, ms] of Object.entries(phasesOf(record))) {
      this.#failoverSeconds.set({ part }, ms / 1000);
    }
  }

  /**
   * Records the age of the last ping that the successor answered (its grant), as measured at
   * `wallMs`. A gauge reports the recent maximum.
   */
  recordGrantAge(ageMs: number, wallMs: number): void {
    this.#grantAges.add(Math.round(ageMs) / 1000, wallMs);
  }

  /** Counts that this primary has dropped its successor. */
  recordSuccessorDrop(): void {
    this.#drops.inc();
  }

  /** Counts that this member has moved data to quarantine. */
  recordQuarantine(): void {
    this.#quarantines.inc();
  }

  /**
   * Returns the name, type, labels and help text of each of MetaMaster's registered metrics, for
   * the reference page.
   */
  describe(): { name: string; type: string; labels: readonly string[]; help: string }[] {
    return this.#described;
  }

  /** Registers and returns the counter `metamaster_<name>`, and lists it for the reference page. */
  #addCounter<L extends string>(
    name: string,
    help: string,
    labelNames: L[],
    options?: { collect: () => void },
  ): Counter<L> {
    this.#addDescription("counter", name, help, labelNames);
    const registers = [this.registry];
    return new Counter({ name: `metamaster_${name}`, help, labelNames, registers, ...options });
  }

  /** Registers and returns the gauge `metamaster_<name>`, and lists it for the reference page. */
  #addGauge<L extends string>(name: string, help: string, labelNames: L[]): Gauge<L> {
    this.#addDescription("gauge", name, help, labelNames);
    return new Gauge({ name: `metamaster_${name}`, help, labelNames, registers: [this.registry] });
  }

  /**
   * Registers and returns the histogram `metamaster_<name>`, and lists it for the reference page.
   */
  #addHistogram<L extends string>(
    name: string,
    help: string,
    buckets: number[],
    labelNames: L[],
    options?: { collect: () => void },
  ): Histogram<L> {
    this.#addDescription("histogram", name, help, labelNames);
    return new Histogram({
      name: `metamaster_${name}`,
      help,
      buckets,
      labelNames,
      registers: [this.registry],
      ...options,
    });
  }

  /** Registers a gauge that `collect` sets at each scrape, and lists it for the reference page. */
  #addScrapedGauge<L extends string>(
    name: string,
    help: string,
    labelNames: L[],
    collect: (gauge: Gauge<L>) => void,
  ): void {
    this.#addDescription("gauge", name, help, labelNames);
    const gauge: Gauge<L> = new Gauge<L>({
      name: `metamaster_${name}`,
      help,
      labelNames,
      registers: [],
      collect: () => collect(gauge),
    });
    this.registry.registerMetric(gauge);
  }

  /**
   * Registers a gauge that gets its value from `read` at each scrape. The gauge is absent while
   * `read` returns undefined.
   */
  #addOptionalGauge(name: string, help: string, read: () => number | undefined): void {
    this.#addScrapedGauge(name, help, [], (gauge) => {
      const value = read();
      if (value === undefined) gauge.remove();
      else gauge.set(value);
    });
  }

  /**
   * Registers a counter that gets its total from `value` at each scrape, and lists it for the
   * reference page.
   */
  #addScrapedCounter(name: string, help: string, value: () => number): void {
    this.#addDescription("counter", name, help, []);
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

  /** Adds a metric to the list for the reference page. */
  #addDescription(type: string, name: string, help: string, labels: readonly string[]): void {
    this.#described.push({ name: `metamaster_${name}`, type, labels, help });
  }
}
