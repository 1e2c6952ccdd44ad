import { expect, test } from "@jest/globals";
import type { FailoverRecord } from "../../member/status/failover-record.ts";
import type { MemberStatus } from "../../member/member-status.ts";
import { problem } from "../../member/successor/successor-status.ts";
import { MemberMetrics } from "./member-metrics.ts";
import { problemFrom } from "../../base/testing/test-problems.ts";
import type { Problem } from "../../../../api/src/problems.ts";

const base: MemberStatus = {
  member: "alpha",
  role: {
    version: 5,
    role: "Primary",
    reason: "serving",
    epoch: 4,
    writable: true,
    sinceWallMs: 0,
  },
  history: [],
  primary: { member: "alpha", epoch: 4 },
  position: { slot: 41, chain: "aa" },
  ship: {
    durable: { slot: 41, chain: "aa" },
    durableLagSeconds: 1.25,
    durableLagBytes: 4096,
    unprotectedFiles: [],
    retainedBytes: 99,
    lastCheckpointSlot: 40,
    lastCheckpointWallMs: 1_000_000,
    gaps: 0,
    tableLagBytes: 0,
    uploadedBytes: 0,
  },
  halt: undefined,
  isWithoutLease: false,
  failovers: [],
  restarts: 2,
  pauses: 0,
  fencedTotal: 3,
  masterRunning: true,
  isCompletingSwitchover: false,
  canTakeOver: false,
  ineligibleReason: undefined,
};

let problems: readonly Problem[] = [];

async function linesOf(
  status: MemberStatus,
  act: (metrics: MemberMetrics) => void = () => undefined,
  followed?: number,
  settings = { detectionMs: 1500, wantsTails: true },
): Promise<string[]> {
  const metrics = new MemberMetrics("1.2.3");
  metrics.watch({
    status: () => status,
    problems: () => problems,
    followedWalBytes: () => followed,
    protectsWrites: () => true,
    verification: () => ({
      completedWallMs: 1_020_000,
      damaged: ["meta/000007.sst"],
      repaired: 2,
      damagedObjects: ["tables/1/a", "tables/1/b", "tables/1/c"],
      lostObjects: 4,
      lastLoss: undefined,
    }),
    wallMs: () => 1_030_000,
    ...settings,
  });
  act(metrics);
  // Twice: values that are read at each scrape must not add up.
  await metrics.registry.metrics();
  return (await metrics.registry.metrics()).split("\n");
}

test("the metrics of a primary", async () => {
  const lines = await linesOf(base, (metrics) => {
    metrics.recordShippedWal("meta", 160_000_000);
    metrics.onCall({
      operation: "put",
      outcome: "ok",
      durationMs: 20,
      bytesSent: 10,
      bytesReceived: 0,
    });
    metrics.recordBarrier(3);
    metrics.tableUploaded(100, true);
    metrics.gapFound("meta");
    metrics.recordRetry("put", "BucketTimeout");
    metrics.recordRepeat("get");
    metrics.recordQuarantine();
  });
  for (const line of [
    'metamaster_build_info{version="1.2.3"} 1',
    'metamaster_role{role="Primary"} 1',
    'metamaster_role{role="Standby"} 0',
    "metamaster_epoch 4",
    "metamaster_slot 41",
    "metamaster_durable_lag_seconds 1.25",
    "metamaster_durable_lag_bytes 4096",
    "metamaster_retained_bytes 99",
    "metamaster_verification_age_seconds 10",
    "metamaster_damaged_files 1",
    "metamaster_damaged_objects 3",
    "metamaster_repaired_files_total 2",
    "metamaster_lost_objects_total 4",
    "metamaster_snapshot_age_seconds 30",
    "metamaster_predicted_replay_seconds 2",
    "metamaster_fenced_total 3",
    "metamaster_master_restarts_total 2",
    'metamaster_bucket_requests_total{operation="put",outcome="ok"} 1',
    'metamaster_bucket_bytes_total{operation="put",direction="sent"} 10',
    'metamaster_bucket_retries_total{operation="put",code="BucketTimeout"} 1',
    'metamaster_bucket_repeats_total{operation="get"} 1',
    'metamaster_wal_shipped_bytes_total{database="meta"} 160000000',
    'metamaster_wal_gaps_total{database="meta"} 1',
    'metamaster_table_bytes_total{reused="true"} 100',
    "metamaster_barrier_duration_seconds_count 1",
    "metamaster_quarantines_total 1",
  ]) {
    expect(lines).toContain(line);
  }
  expect(lines.some((line) => line.startsWith("process_resident_memory_bytes "))).toBe(true);
  expect(lines.some((line) => line.startsWith("metamaster_halted{"))).toBe(false);
});

test("each problem has a series for as long as it lasts", async () => {
  let metrics: MemberMetrics | undefined;
  await linesOf(base, (made) => (metrics = made));
  const seriesOf = async (...listed: Problem[]): Promise<string[] | undefined> => {
    problems = listed;
    const text = await metrics?.registry.metrics();
    return text?.split("\n").filter((line) => line.startsWith("metamaster_problem"));
  };
  const disk = problemFrom("Disk", "DiskFull", "Can't save the state of this disk");
  const other = problemFrom("Disk", "DiskFull", "Can't list the quarantines");
  const retention = problemFrom("Retention", "BucketAccessDenied", "Can't delete old history");
  const series = [
    'metamaster_problem{source="Disk",severity="Error",code="DiskFull"} 1',
    'metamaster_problem{source="Retention",severity="Warning",code="BucketAccessDenied"} 1',
  ];
  expect(await seriesOf(disk, other, retention)).toEqual(series);
  expect(await seriesOf(retention)).toEqual(series.slice(1));
  expect(await seriesOf()).toEqual([]);
});

test("predicted replay: the WAL since the last checkpoint, or what a standby holds", async () => {
  const shipped = await linesOf(base, (metrics) => {
    metrics.recordShippedWal("meta", 160_000_000);
    metrics.checkpointed("Interval", 50);
  });
  expect(shipped).toContain("metamaster_predicted_replay_seconds 0");
  const { ship: _, ...rest } = base;
  const standby = await linesOf({ ...rest, ship: undefined }, undefined, 40_000_000);
  expect(standby).toContain("metamaster_predicted_replay_seconds 0.5");
  expect(standby.some((line) => line.startsWith("metamaster_snapshot_age_seconds "))).toBe(false);
});

test.each([1, 256, 1000])(
  "a scrape has all of %i writes, and none of a removed database",
  async (count) => {
    const lines = await linesOf(base, (metrics) => {
      for (let write = 0; write < count; write++) {
        for (const database of ["meta", "gone"]) metrics.recordShippedWal(database, 10);
        metrics.recordBarrier(2);
      }
      metrics.recordShippedWal("gone", 10);
      metrics.databaseRemoved("gone");
    });
    expect(lines.filter((line) => line.startsWith("metamaster_wal_shipped_bytes_total"))).toEqual([
      `metamaster_wal_shipped_bytes_total{database="meta"} ${10 * count}`,
    ]);
    expect(lines).toContain(`metamaster_barrier_duration_seconds_count ${count}`);
  },
);

test("the phases of a promotion, and the reason of a halt", async () => {
  const record: FailoverRecord = {
    kind: "Failover",
    cause: "LeaseExpired",
    from: "beta",
    to: "alpha",
    epoch: 4,
    slot: 30,
    atWallMs: 0,
    detectMs: 100,
    leaseMs: 3000,
    drainMs: 5,
    claimMs: 10,
    openMs: undefined,
    firstWriteMs: undefined,
  };
  const halt = {
    reason: "LogGap",
    message: "m",
    code: "LogGap",
    hint: undefined,
    details: {},
    atWallMs: 0,
    meaning: "",
    remedy: "",
    advice: "",
  } as const;
  const lines = await linesOf({ ...base, halt }, (metrics) => metrics.recordTakeover(record));
  expect(lines).toEqual(
    expect.arrayContaining([
      'metamaster_failovers_total{kind="Failover"} 1',
      'metamaster_last_failover_seconds{part="lease"} 3',
      'metamaster_last_failover_seconds{part="claim"} 0.01',
      'metamaster_halted{reason="LogGap"} 1',
    ]),
  );
  expect(lines.some((line) => line.includes('part="open"'))).toBe(false);
});

test("a takeover counts once, and the next one doesn't inherit its phases", async () => {
  const healthy: FailoverRecord = {
    kind: "Failover",
    cause: "LeaseExpired",
    from: "beta",
    to: "alpha",
    epoch: 4,
    slot: 30,
    atWallMs: 0,
    detectMs: 100,
    leaseMs: 3000,
    drainMs: 5,
    claimMs: 10,
    openMs: 20,
    firstWriteMs: undefined,
  };
  const lines = await linesOf(base, (metrics) => {
    metrics.recordTakeover(healthy);
    metrics.recordTakeover({ ...healthy, serviceMs: 5 });
    metrics.recordTakeover({ ...healthy, serviceMs: 5, firstWriteMs: 7 });
    metrics.recordTakeover({ ...healthy, epoch: 6 });
  });
  expect(lines).toContain('metamaster_failovers_total{kind="Failover"} 2');
  expect(lines.filter((line) => line.includes('part="firstWrite"'))).toEqual([]);
});

test.each([
  [
    "Primary",
    1500,
    true,
    { member: "b", hasTails: true },
    ["has_successor 1", "successor_has_tails 1"],
  ],
  ["Primary", 1500, false, { member: "b", hasTails: false }, ["has_successor 1"]],
  [
    "Primary",
    1500,
    true,
    { problem: problem("Changing") },
    ["has_successor 0", "successor_has_tails 0", 'successor_problem{reason="Changing"} 1'],
  ],
  ["Primary", 0, false, {}, []],
  ["Standby", 1500, true, { member: "b", hasTails: true }, []],
  ["Standby", 1500, true, { waitsFor: [] }, ["waiting_for_tails 1"]],
] as const)(
  "a %s with detection %i, tails %s and %j",
  async (role, detectionMs, wantsTails, successor, expected) => {
    const status = { ...base, role: { ...base.role, role }, successor };
    const lines = await linesOf(status, undefined, undefined, { detectionMs, wantsTails });
    const pattern =
      /^metamaster_(has_successor|successor_has|successor_problem|waiting_for_tails 1)/;
    expect(lines.filter((line) => pattern.test(line))).toEqual(
      expected.map((each) => `metamaster_${each}`),
    );
  },
);

test("the greatest age of a grant stays for at least one minute and at most two", async () => {
  const lines = await linesOf(base, (metrics) => {
    metrics.recordGrantAge(900, 909_000);
    metrics.recordGrantAge(400, 970_000);
    metrics.recordGrantAge(101, 1_029_000);
    metrics.recordSuccessorDrop();
  });
  expect(lines).toContain("metamaster_grant_age_max_seconds 0.4");
  expect(lines).toContain("metamaster_successor_drops_total 1");
  const later = await linesOf(base, (metrics) => metrics.recordGrantAge(900, 909_000));
  expect(later.some((line) => line.startsWith("metamaster_grant_age"))).toBe(false);
});
