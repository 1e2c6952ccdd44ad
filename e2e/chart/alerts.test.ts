import { afterAll, beforeAll, expect, test } from "@jest/globals";
import { execFile } from "node:child_process";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { parse, stringify } from "yaml";
import { project, textOf } from "../docs/documents.ts";
import { requirePromtool } from "../tools/promtool.ts";
import { PLAIN_ALERTS, plainAlerts } from "./plain-alerts.ts";

// Evaluates the alerts of the chart in Prometheus, with metrics like those of the pods.
const run = promisify(execFile);
const MS_MAX = 300_000;
const promtool = await requirePromtool();

interface Rule {
  readonly alert: string;
  readonly expr: string;
  readonly for: string;
}

const groupsOf = (path: string) =>
  (parse(textOf(path)) as { groups: { name: string; rules: Rule[] }[] }).groups;
const groups = groupsOf("charts/metamaster/files/alerts.yaml");
const names = groups.flatMap(({ rules }) => rules.map(({ alert }) => alert));

type Series = Readonly<Record<string, string>>;
type Labels = Readonly<Record<string, string>>;

const CLUSTER = { namespace: "prod", metamaster_cluster: "meta" };
const of = Object.entries(CLUSTER).map(([name, value]) => `${name}="${value}"`);
const ROLES = ["Syncing", "Standby", "Promoting", "Primary", "Fencing", "Halted"];
const STEADY = "x200";

/** The metrics of a running member. */
function member(name: string, role: string, slots = `0+5${STEADY}`): Series {
  const pod = [...of, `pod="${name}"`].join(",");
  const roles = ROLES.map((each) => [
    `metamaster_role{${pod},role="${each}"}`,
    `${each === role ? 1 : 0}+0${STEADY}`,
  ]);
  return {
    ...Object.fromEntries(roles),
    [`metamaster_slot{${pod}}`]: slots,
    [`metamaster_epoch{${pod}}`]: `3+0${STEADY}`,
    [`metamaster_durable_lag_seconds{${pod}}`]: `0+0${STEADY}`,
  };
}

/** The metrics of the operator's leader about the cluster. */
function operator({
  desired = 3,
  ready = 3,
  primary = 1,
  isReady = 1,
  degraded = 0,
  isKnown = true,
} = {}): Series {
  const labels = `${of.join(",")},pod="operator-0"`;
  return {
    'metamaster_operator_leader{pod="operator-0"}': `1+0${STEADY}`,
    'metamaster_operator_leader{pod="operator-1"}': `0+0${STEADY}`,
    ...(isKnown ? { [`metamaster_cluster_serving{${labels}}`]: `${isReady}+0${STEADY}` } : {}),
    [`metamaster_cluster_members_desired{${labels}}`]: `${desired}+0${STEADY}`,
    [`metamaster_cluster_members_ready{${labels}}`]: `${ready}+0${STEADY}`,
    [`metamaster_cluster_condition{${labels},condition="PrimaryElected"}`]: `${primary}+0${STEADY}`,
    [`metamaster_cluster_condition{${labels},condition="Ready"}`]: `${isReady}+0${STEADY}`,
    [`metamaster_cluster_condition{${labels},condition="Degraded"}`]: `${degraded}+0${STEADY}`,
  };
}

/** The operator's metrics about backups or drills. The time starts at 0. */
function runs(kind: string, dueSeconds: string, failing = `0+0${STEADY}`): Series {
  const labels = `${of.join(",")},pod="operator-0",run="${kind}"`;
  return {
    [`metamaster_cluster_run_due_timestamp_seconds{${labels}}`]: dueSeconds,
    [`metamaster_cluster_run_failing{${labels}}`]: failing,
  };
}

const three = {
  ...member("meta-0", "Primary"),
  ...member("meta-1", "Standby"),
  ...member("meta-2", "Standby"),
};
const pod0 = { ...CLUSTER, pod: "meta-0" };
const ofPod0 = [...of, 'pod="meta-0"'].join(",");

interface Case {
  readonly given: Series;
  /** The alerts that fire after each of these times, with their labels. */
  readonly after: Readonly<Record<string, Readonly<Record<string, readonly Labels[]>>>>;
}

const cases: Readonly<Record<string, Case>> = {
  "three healthy members": { given: { ...three, ...operator() }, after: { "2h": {} } },
  "a cluster with one replica": {
    given: { ...member("meta-0", "Primary"), ...operator({ desired: 1, ready: 1 }) },
    after: { "2h": {} },
  },
  "scaled to zero": {
    given: operator({ desired: 0, ready: 0, primary: 0, isReady: 0 }),
    after: { "2h": {} },
  },
  "no pod is running": {
    given: operator({ ready: 0, primary: 0, isReady: 0 }),
    after: {
      "2m": { MetaMasterNoPrimary: [CLUSTER] },
      "20m": { MetaMasterNoPrimary: [CLUSTER], MetaMasterNoStandby: [CLUSTER] },
      "31m": {
        MetaMasterNoPrimary: [CLUSTER],
        MetaMasterNoStandby: [CLUSTER],
        MetaMasterNotReady: [CLUSTER],
      },
    },
  },
  "the pods of the standbys are not running": {
    given: { ...member("meta-0", "Primary"), ...operator({ ready: 1 }) },
    after: { "14m": {}, "16m": { MetaMasterNoStandby: [CLUSTER] } },
  },
  "one of two standbys is missing": {
    given: {
      ...member("meta-0", "Primary"),
      ...member("meta-1", "Standby"),
      ...operator({ ready: 2 }),
    },
    after: { "29m": {}, "31m": { MetaMasterNotReady: [CLUSTER] } },
  },
  "the Service doesn't lead to the primary": {
    given: { ...three, ...operator({ isReady: 0 }) },
    after: { "0m": {}, "2m": { MetaMasterServiceDown: [CLUSTER] } },
  },
  "no member is primary, and the operator is down": {
    given: { ...member("meta-0", "Standby"), ...member("meta-1", "Standby") },
    after: {
      "2m": { MetaMasterNoPrimary: [CLUSTER] },
      "16m": { MetaMasterNoPrimary: [CLUSTER], MetaMasterOperatorDown: [{}] },
    },
  },
  "only the operator can't reach the members": {
    given: { ...three, ...operator({ ready: 0, primary: 0, isReady: 0, isKnown: false }) },
    after: { "10m": {}, "16m": { MetaMasterNoStandby: [CLUSTER] } },
  },
  "the leader of the operator changes while a member is missing": {
    given: {
      ...three,
      [`metamaster_cluster_condition{${of.join(",")},pod="operator-0",condition="Ready"}`]: `0+0x20 stale`,
      [`metamaster_cluster_condition{${of.join(",")},pod="operator-1",condition="Ready"}`]: `_x20 0+0${STEADY}`,
      'metamaster_operator_leader{pod="operator-0"}': `1+0x20 stale`,
      'metamaster_operator_leader{pod="operator-1"}': `0+0x20 1+0${STEADY}`,
    },
    after: { "29m": {}, "31m": { MetaMasterNotReady: [CLUSTER] } },
  },
  "the operator can't apply a spec": {
    given: { ...three, ...operator({ degraded: 1 }) },
    after: { "29m": {}, "31m": { MetaMasterNotReady: [CLUSTER] } },
  },
  "two members report that they are primary": {
    given: { ...three, ...member("meta-1", "Primary"), ...operator() },
    after: { "1m": {}, "3m": { MetaMasterTwoPrimaries: [CLUSTER] } },
  },
  "a standby stops replaying": {
    given: { ...three, ...member("meta-2", "Standby", "0+5x10 50+0x200"), ...operator() },
    after: { "15m": {}, "40m": { MetaMasterStandbyBehind: [{ ...CLUSTER, pod: "meta-2" }] } },
  },
  "the API server is away": {
    given: {
      ...three,
      ...operator(),
      [`metamaster_primary_without_lease{${ofPod0}}`]: "1+0x10 0+0x20",
    },
    after: { "1m": {}, "3m": { MetaMasterPrimaryWithoutLease: [pod0] }, "15m": {} },
  },
  "primary and successor are gone": {
    given: {
      ...member("meta-2", "Standby"),
      ...operator({ ready: 1, primary: 0, isReady: 0 }),
      [`metamaster_cluster_waits_for{${of.join(",")},members="meta-0 or meta-1"}`]: "1+0x5 stale",
      [`metamaster_waiting_for_tails{${of.join(",")},pod="meta-2"}`]: `1+0${STEADY}`,
    },
    after: {
      "2m": {
        MetaMasterNoPrimary: [CLUSTER],
        MetaMasterWaitingForTails: [{ ...CLUSTER, members: "meta-0 or meta-1" }],
      },
      "9m": { MetaMasterNoPrimary: [CLUSTER], MetaMasterWaitingForTails: [CLUSTER] },
    },
  },
  "a blocked port, then one late answer, then many": {
    given: {
      ...three,
      ...operator(),
      [`metamaster_cluster_successor_ready{${of.join(",")}}`]: "0+0x20 1+0x100",
      [`metamaster_failover_detection_seconds{${ofPod0}}`]: `1.5+0${STEADY}`,
      [`metamaster_grant_age_max_seconds{${ofPod0}}`]:
        "0.1+0x30 0.8 0.8 0.1+0x20 0.8+0x20 0.1+0x99",
      [`metamaster_successor_drops_total{${ofPod0}}`]: "0+0x90 1+1x40",
    },
    after: {
      "14m": {},
      "16m": { MetaMasterSuccessorNotReady: [CLUSTER] },
      "45m": {},
      "70m": { MetaMasterSuccessorUnstable: [pod0] },
      "90m": {},
      "120m": { MetaMasterSuccessorUnstable: [pod0] },
    },
  },
  "frequent failovers": {
    given: { ...three, ...operator(), [`metamaster_epoch{${ofPod0}}`]: "1+0x70 12+0x100" },
    after: { "70m": {}, "75m": { MetaMasterFailoversFrequent: [CLUSTER] }, "150m": {} },
  },
  "the master doesn't sync its writes, though the spec has OnSync": {
    given: {
      ...three,
      ...operator(),
      [`metamaster_acknowledged_writes_durable{${ofPod0}}`]: `0+0${STEADY}`,
    },
    after: { "4m": {}, "6m": { MetaMasterWritesUnprotected: [pod0] } },
  },
  "the primary can't reach the bucket": {
    given: {
      ...three,
      ...operator(),
      [`metamaster_durable_lag_seconds{${ofPod0}}`]: `0+60${STEADY}`,
      [`metamaster_bucket_retries_total{${ofPod0},operation="put",code="Timeout"}`]: `0+10${STEADY}`,
      [`metamaster_bucket_requests_total{${ofPod0},operation="put",outcome="error"}`]: `0+11${STEADY}`,
      [`metamaster_retained_bytes{${ofPod0}}`]: `0+400000000${STEADY}`,
      [`metamaster_snapshot_age_seconds{${ofPod0}}`]: `0+60${STEADY}`,
    },
    after: {
      "3m": {},
      "10m": { MetaMasterWritesNotDurable: [pod0], MetaMasterBucketFailing: [pod0] },
      "80m": {
        MetaMasterWritesNotDurable: [pod0],
        MetaMasterBucketFailing: [pod0],
        MetaMasterRetainedFilesGrowing: [pod0],
        MetaMasterCheckpointOld: [pod0],
      },
    },
  },
  "writes continue on two disks, until the backlog is full after 20 minutes": {
    given: {
      ...three,
      ...operator(),
      [`metamaster_durable_lag_seconds{${ofPod0}}`]: `0+60${STEADY}`,
      [`metamaster_backlog_age_seconds{${ofPod0}}`]: `0+60${STEADY}`,
      [`metamaster_successor_lag_seconds{${ofPod0}}`]: `0+0x19 0+60${STEADY}`,
    },
    after: {
      "1m": {},
      "20m": { MetaMasterWritesOnTwoDisks: [pod0] },
      "25m": { MetaMasterWritesOnTwoDisks: [pod0], MetaMasterWritesNotDurable: [pod0] },
    },
  },
  "slow barriers and a long predicted replay": {
    given: {
      ...three,
      ...operator(),
      [`metamaster_barrier_duration_seconds_bucket{${ofPod0},le="2.5"}`]: `0+1${STEADY}`,
      [`metamaster_barrier_duration_seconds_bucket{${ofPod0},le="5"}`]: `0+100${STEADY}`,
      [`metamaster_barrier_duration_seconds_bucket{${ofPod0},le="+Inf"}`]: `0+100${STEADY}`,
      [`metamaster_predicted_replay_seconds{${ofPod0}}`]: `25+0${STEADY}`,
    },
    after: { "8m": {}, "20m": { MetaMasterBarrierSlow: [CLUSTER], MetaMasterReplayLong: [pod0] } },
  },
  "a halted member and one whose restore never ends": {
    given: {
      ...member("meta-0", "Primary"),
      ...member("meta-1", "Halted"),
      ...member("meta-2", "Syncing"),
      ...operator({ ready: 2 }),
      [`metamaster_halted{${of.join(",")},pod="meta-1",reason="Diverged"}`]: `1+0${STEADY}`,
    },
    after: {
      "1m": { MetaMasterHalted: [{ ...CLUSTER, pod: "meta-1", reason: "Diverged" }] },
      "31m": {
        MetaMasterHalted: [{ ...CLUSTER, pod: "meta-1", reason: "Diverged" }],
        MetaMasterNoStandby: [CLUSTER],
        MetaMasterNotReady: [CLUSTER],
        MetaMasterMemberStuck: [{ ...CLUSTER, pod: "meta-2", role: "Syncing" }],
      },
    },
  },
  "a damaged table that is repaired, and one that can't be": {
    given: {
      ...three,
      ...operator(),
      [`metamaster_repaired_files_total{${ofPod0}}`]: "0+0x30 1+0x100",
      [`metamaster_damaged_files{${of.join(",")},pod="meta-1"}`]: "0+0x110 1+0x50",
      [`metamaster_damaged_objects{${of.join(",")},pod="meta-2"}`]: "0+0x170 1+0x30",
    },
    after: {
      "20m": {},
      "35m": { MetaMasterDataDamaged: [pod0] },
      "100m": {},
      "115m": { MetaMasterDataDamaged: [{ ...CLUSTER, pod: "meta-1" }] },
      "175m": { MetaMasterDataDamaged: [{ ...CLUSTER, pod: "meta-2" }] },
    },
  },
  "a bucket that has lost objects": {
    given: {
      ...three,
      ...operator(),
      [`metamaster_lost_objects_total{${ofPod0}}`]: "0+0x30 4+0x100",
    },
    after: { "20m": {}, "35m": { MetaMasterObjectsLost: [pod0] }, "100m": {} },
  },
  "backups that succeed every hour, and a drill that is not due yet": {
    given: {
      ...three,
      ...operator(),
      ...runs("backup", "7200+0x60 10800+0x59 14400+0x80"),
      ...runs("drill", `600000+0${STEADY}`),
    },
    after: { "3h": {} },
  },
  "a backup and a drill that never succeed, and never start": {
    given: {
      ...three,
      ...operator(),
      ...runs("backup", `3600+0${STEADY}`),
      ...runs("drill", `7200+0${STEADY}`),
    },
    after: {
      "60m": {},
      "67m": { MetaMasterBackupMissed: [CLUSTER] },
      "127m": { MetaMasterBackupMissed: [CLUSTER], MetaMasterDrillMissed: [CLUSTER] },
    },
  },
  "a backup that fails once, and a drill that keeps failing": {
    given: {
      ...three,
      ...operator(),
      ...runs("backup", `600000+0${STEADY}`, "0+0x10 1+0x30 0+0x160"),
      ...runs("drill", `7200+0${STEADY}`, "0+0x60 1+0x140"),
    },
    after: {
      "15m": {},
      "25m": { MetaMasterBackupFailed: [CLUSTER] },
      "50m": {},
      "3h": { MetaMasterDrillFailed: [CLUSTER] },
    },
  },
  "quarantined data and a master that keeps restarting": {
    given: {
      ...three,
      ...operator(),
      [`metamaster_quarantines_total{${ofPod0}}`]: "_x30 1+0x100",
      [`metamaster_master_restarts_total{${ofPod0}}`]: "0+0x40 1+1x6 7+0x100",
    },
    after: {
      "20m": {},
      "35m": { MetaMasterDataQuarantined: [pod0] },
      "50m": { MetaMasterDataQuarantined: [pod0], MetaMasterMasterRestarting: [pod0] },
      "120m": {},
    },
  },
};

const PLAIN = { metamaster_cluster: "meta" };
const at = (name: string): string => `metamaster_cluster="meta",instance="${name}"`;

/** A member on a plain machine. Without a role it is down. */
function machine(name: string, role?: string): Series {
  const own = Object.entries(role === undefined ? {} : member(name, role)).map(
    ([series, values]) => [series.replace(`${of.join(",")},pod="${name}"`, at(name)), values],
  );
  const up = `${role === undefined ? 0 : 1}+0${STEADY}`;
  return { ...Object.fromEntries(own), [`up{${at(name)}}`]: up };
}

const two = { ...machine("a", "Primary"), ...machine("b", "Standby") };
const failure = (name: string): Series => ({
  [`metamaster_problem{${at(name)},source="Master",severity="Error"}`]: `1+0${STEADY}`,
});

const plainCases: Readonly<Record<string, Case>> = {
  "two machines, and another job that is down": {
    given: { ...two, 'up{instance="c"}': `0+0${STEADY}` },
    after: { "2h": {} },
  },
  "one machine": {
    given: { ...machine("a", "Primary"), [`metamaster_has_successor{${at("a")}}`]: `0+0${STEADY}` },
    after: { "2h": {} },
  },
  "all machines are down": {
    given: { ...machine("a"), ...machine("b") },
    after: { "16m": { MetaMasterNoPrimary: [PLAIN] } },
  },
  "the standby's machine is down": {
    given: { ...machine("a", "Primary"), ...machine("b") },
    after: {
      "14m": {},
      "31m": { MetaMasterNoStandby: [PLAIN], MetaMasterNotReady: [PLAIN] },
    },
  },
  "the master fails on the primary's machine": {
    given: { ...two, ...failure("a") },
    after: { "2m": { MetaMasterServiceDown: [PLAIN] } },
  },
  "the master has failed on the standby's machine": {
    given: { ...two, ...failure("b") },
    after: { "29m": {}, "31m": { MetaMasterNotReady: [PLAIN] } },
  },
  "the machines of primary and successor are down": {
    given: {
      ...machine("a"),
      ...machine("b"),
      ...machine("c", "Standby"),
      [`metamaster_waiting_for_tails{${at("c")}}`]: `1+0${STEADY}`,
    },
    after: { "2m": { MetaMasterNoPrimary: [PLAIN], MetaMasterWaitingForTails: [PLAIN] } },
  },
  "a machine has no successor, and another one is stuck": {
    given: {
      ...two,
      ...machine("c", "Syncing"),
      [`metamaster_has_successor{${at("a")}}`]: `0+0${STEADY}`,
    },
    after: {
      "31m": {
        MetaMasterSuccessorNotReady: [PLAIN],
        MetaMasterMemberStuck: [{ ...PLAIN, instance: "c", role: "Syncing" }],
      },
    },
  },
};

let folder: string;

beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), "metamaster-alerts-"));
  for (const [file, source] of Object.entries({ chart: groups, plain: groupsOf(PLAIN_ALERTS) })) {
    const rules = source.map(({ name, rules: all }) => ({
      name,
      rules: all.map(({ alert, expr, for: wait }) => ({ alert, expr, for: wait })),
    }));
    await writeFile(join(folder, file), stringify({ groups: rules }));
  }
});

afterAll(async () => {
  await rm(folder, { recursive: true, force: true });
});

test.each([
  ...Object.entries(cases).map(([name, each]) => [name, each, "chart"] as const),
  ...Object.entries(plainCases).map(([name, each]) => [name, each, "plain"] as const),
])(
  "%s",
  async (name, { given, after }, rules) => {
    const times = Object.entries(after).flatMap(([time, firing]) =>
      names.map((alertname) => ({
        eval_time: time,
        alertname,
        exp_alerts: (firing[alertname] ?? []).map((labels) => ({ exp_labels: labels })),
      })),
    );
    const input = Object.entries(given).map(([series, values]) => ({ series, values }));
    const file = join(folder, `${name.replaceAll(/\W+/g, "-")}.yaml`);
    const tests = [{ interval: "1m", input_series: input, alert_rule_test: times }];
    await writeFile(file, stringify({ rule_files: [rules], evaluation_interval: "1m", tests }));
    const result = await run(promtool ?? "", ["test", "rules", file]).catch((error: unknown) => ({
      stdout: `${String(Reflect.get(Object(error), "stdout"))}${String(Reflect.get(Object(error), "stderr"))}`,
    }));
    expect(result.stdout).toContain("SUCCESS");
  },
  MS_MAX,
);

test("the cases cover every alert", () => {
  const seen = Object.values(cases).flatMap(({ after }) =>
    Object.values(after).flatMap((firing) => Object.keys(firing)),
  );
  expect(new Set(seen)).toEqual(new Set(names));
});

test("the rules for plain machines are up to date (else: make docs), and need no operator", () => {
  expect(parse(textOf(PLAIN_ALERTS))).toEqual(parse(plainAlerts()));
  expect(plainAlerts()).not.toMatch(/metamaster_(cluster|operator)_|namespace|\bpod\b/);
});

test("Prometheus accepts the rules for plain machines as they are", async () => {
  const { stdout } = await run(promtool ?? "", ["check", "rules", join(project, PLAIN_ALERTS)]);
  expect(stdout).toContain("SUCCESS");
});
