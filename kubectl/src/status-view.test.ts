import { describe, expect, test } from "@jest/globals";
import { problemFrom } from "../../sidecar/src/base/testing/test-problems.ts";
import type { MetaMasterCluster, Status } from "../../crds/src/index.ts";
import { nothing } from "../../operator/src/controller/action.ts";
import { statusOf } from "../../operator/src/controller/status.ts";
import type { Member } from "../../operator/src/members/member.ts";
import type { MemberReport } from "../../operator/src/members/status-client.ts";
import { testCluster } from "../../operator/src/testing/test-cluster.ts";
import { testMember } from "../../operator/src/testing/test-members.ts";
import {
  badCredentials,
  cantApply,
  cantCollect,
  cantWatchPod,
  having,
  notDurable,
  standbyOfOtherCluster as elsewhere,
  writesProtected,
} from "../../operator/src/testing/test-reports.ts";
import { testRoute } from "../../operator/src/testing/test-status.ts";
import type { Observation } from "./observe.ts";
import { plain } from "./paint.ts";
import { statusText } from "./status-text.ts";
import { statusView } from "./status-view.ts";

const nowMs = Date.parse("2026-05-04T12:00:00Z");
const url = "s3://bucket/meta";

function report(role: MemberReport["role"], changes: Partial<MemberReport> = {}): MemberReport {
  const since = "2026-05-04T11:00:00Z";
  const ship = {
    durableLagSeconds: 0,
    lastCheckpointSlot: 5,
    lastCheckpointWallMs: nowMs - 60_000,
  };
  return {
    role,
    reason: "test",
    epoch: 3,
    since,
    position: { slot: 9 },
    ...(role === "Primary"
      ? { ship, masterRunning: true, oldestSnapshotWallMs: 0, ...writesProtected }
      : {}),
    ...changes,
  };
}

const primary = (changes: Partial<MemberReport> = {}): Member =>
  testMember(0, "Primary", { report: report("Primary", changes) });
const standby = (ordinal: number, changes: Partial<MemberReport> = {}): Member =>
  testMember(ordinal, "Standby", { report: report("Standby", changes) });
const silent = (ordinal: number, changes: Partial<Member> = {}): Member =>
  testMember(ordinal, "Unknown", { podFailure: "no answer", ...changes });

function observe(members: readonly Member[], spec: object = {}, reported?: Status): Observation {
  const cluster: MetaMasterCluster = {
    ...testCluster(spec, { creationTimestamp: "2026-05-01T00:00:00Z" }),
    ...(reported === undefined ? { status: { epoch: 3 } } : { status: reported }),
  };
  const { replicas } = cluster.spec;
  return {
    cluster,
    members,
    status: statusOf({ cluster, members, ...testRoute(members), action: nothing, replicas, nowMs }),
    silent: new Set(members.filter(({ role }) => role === "Unknown").map(({ name }) => name)),
    nowMs,
  };
}

function textOf(observation: Observation): string {
  return statusText(statusView(observation), { nowMs, columns: 100, paint: plain, flags: "-n x" });
}

const health = (members: readonly Member[], spec: object = {}): string =>
  statusView(observe(members, spec)).health;

describe("the health", () => {
  test("is Ready only if all members are", () => {
    expect(health([primary(), standby(1), standby(2)])).toBe("Ready");
    expect(health([primary(), standby(1)])).toBe("Degraded");
    expect(health([primary(), standby(1), standby(2, { canTakeOver: false })])).toBe("Degraded");
  });

  test("is Starting, without a problem, while members have just started", () => {
    const since = new Date(nowMs - 10_000).toISOString();
    const syncing = testMember(1, "Syncing", { report: report("Syncing", { since }) });
    const pod = {
      metadata: { name: "m-2", creationTimestamp: since as unknown as Date },
      status: { podIP: "10.0.0.1" },
    };
    const view = statusView(observe([primary(), syncing, silent(2, { pod })]));
    expect(view).toMatchObject({
      health: "Starting",
      summary: "m-0 is primary. 1 of 3 members are ready. m-1 is starting. m-2 is starting.",
      problems: [],
    });
    const old = testMember(1, "Syncing", { report: report("Syncing") });
    expect(health([primary(), old, standby(2)])).toBe("Degraded");
  });

  test("is Ready while scaling in removes members", () => {
    const view = statusView(
      observe([primary(), standby(1), silent(2, { deleting: true })], { replicas: 1 }),
    );
    expect(view).toMatchObject({
      health: "Ready",
      summary: "m-0 is primary. 1 of 1 members are ready.",
      problems: [],
    });
  });

  test("is Unknown, never fine, while a member that may be primary doesn't answer", () => {
    expect(health([silent(0, { maybePrimary: true }), standby(1), standby(2)])).toBe("Unknown");
    expect(health([silent(0, { serving: true }), silent(1), silent(2)])).toBe("Unknown");
  });

  test("is Down without a primary, without its master, and without members", () => {
    expect(health([standby(0), standby(1), silent(2)])).toBe("Down");
    expect(health([primary({ masterRunning: false }), standby(1), standby(2)])).toBe("Down");
    expect(health([], { replicas: 0 })).toBe("Down");
  });

  test("is NotDurable while the primary can't upload", () => {
    const text = `Slot 9 is not in the bucket yet: Could not create log/9 in ${url}/: 404 NoSuchBucket`;
    const noBucket = having(problemFrom("Log", "BucketNotFound", text));
    const observation = observe([primary(noBucket), standby(1), standby(2)]);
    expect(statusView(observation)).toMatchObject({
      health: "NotDurable",
      bucket: { unreachableFrom: ["m-0"] },
    });
    expect(textOf(observation)).toMatch(/^Restorable +unknown: /m);
  });
});

test("the screen has members, lag, the last failover and the restorable window", () => {
  const lastFailover = {
    cause: "LeaseExpired",
    from: "m-1",
    to: "m-0",
    epoch: 3,
    atWallMs: nowMs - 3_600_000,
    detectMs: 2000,
    leaseMs: 13_000,
    drainMs: 20,
    claimMs: 80,
    openMs: 900,
    serviceMs: 30_000,
  };
  const text = textOf(observe([primary({ lastFailover }), standby(1), standby(2)]));
  const lines = text.split("\n").map((line) => line.trimEnd());
  expect(lines.slice(0, 8)).toEqual([
    "meta in default: ready",
    "m-0 is primary. 3 of 3 members are ready.",
    "",
    "MEMBER  ROLE     BEHIND  SINCE      NODE  RESTARTS",
    "m-0     Primary  -       1 h 0 min  -     0",
    "m-1     Standby  <1 s    1 h 0 min  -     0",
    "m-2     Standby  <1 s    1 h 0 min  -     0",
    "",
  ]);
  expect(text).toMatch(/any time since 2026-05-0[345] \d\d:00; last snapshot 1 min 0 s ago/);
  expect(text).toContain("1 h 0 min ago, m-1 to m-0 in 46 s, because the lease");
  expect(text).toContain("detect 2.0 s, wait for the lease 13 s, read the log 20 ms, claim 80 ms,");
});

test("a member that is taking over isn't the primary yet, and the old one isn't any more", () => {
  const next = testMember(1, "Promoting", { report: report("Promoting") });
  const view = statusView(observe([silent(0, { maybePrimary: true }), next, standby(2)]));
  expect([view.health, view.summary]).toEqual([
    "Down",
    "There is no primary. m-1 tries to take over.",
  ]);
});

test("members that follow another Kubernetes cluster say so", () => {
  const view = statusView(observe([standby(0, elsewhere), standby(1, elsewhere)]));
  expect([view.health, view.summary]).toEqual([
    "Down",
    "The members here follow a primary outside of this MetaMasterCluster.",
  ]);
});

test.each([
  ["OnReply", []],
  [
    "Async",
    [
      expect.objectContaining({
        reason: "WritesUnprotected",
        message: expect.stringContaining("the pod was created before"),
      }),
    ],
  ],
  ["MasterStarting", []],
  ["NoReplyYet", []],
  ["RepliesOnly", [expect.objectContaining({ reason: "NotObserved" })]],
  ["NotInspected", [expect.objectContaining({ reason: "NotObserved" })]],
])("durability: OnReply is a problem while the primary reports %s", (reason, problems) => {
  const template = { spec: { containers: [{ name: "master", ports: [{ containerPort: 1 }] }] } };
  const members = [
    primary({ acknowledgedWrites: { durable: reason === "OnReply", reason } }),
    standby(1),
    standby(2),
  ];
  const view = statusView(observe(members, { durability: "OnReply", template }));
  expect(view.problems).toEqual(problems);
});

test("members with the same error share one line", () => {
  const error = `Could not read log/9 in ${url}/: 403 AccessDenied`;
  const denied = having(problemFrom("Bucket", "BucketAccessDenied", error));
  const ahead = { ...primary(), slot: 10 };
  const text = textOf(observe([ahead, standby(1, denied), standby(2, denied)]));
  expect(text).toContain(`! m-1, m-2: ${error}`);
});

test("the code of an error says whether a member can reach the bucket", () => {
  const quoting = having({ ...cantApply, message: `Could not download ${url}/tables/1: no space` });
  const terse = having(problemFrom("Follow", "BucketTimeout", "No."));
  const view = statusView(observe([primary(), standby(1, quoting), standby(2, terse)]));
  expect(view.bucket.unreachableFrom).toEqual(["m-2"]);
});

test("each kind of warning is shown once", () => {
  const both = having(badCredentials, cantWatchPod);
  const view = statusView(
    observe([primary(having(badCredentials)), standby(1, both), standby(2, both)]),
  );
  expect([view.health, ...view.problems.map(({ message }) => message)]).toEqual([
    "Degraded",
    `m-0: ${badCredentials.message}`,
    `m-1: ${cantWatchPod.message}`,
  ]);
});

test("an outage of the bucket is one problem, also if it causes a warning", () => {
  const members = [primary(having(notDurable, cantCollect)), standby(1), standby(2)];
  expect(statusView(observe(members)).problems).toMatchObject([{ reason: "BucketFailing" }]);
});

test("a command stands on a line of its own and reaches the same namespace", () => {
  const podFailure = "the pod can't be scheduled; run: kubectl describe pod m-2";
  const text = textOf(observe([primary(), standby(1), silent(2, { podFailure })]));
  expect(text).toMatch(/^ +kubectl -n x describe pod m-2$/m);
});

test("a halted member shows the command that lets it continue", () => {
  const halt = { reason: "ForeignCluster", message: "Wrong bucket.", remedy: "Correct it." };
  const halted = testMember(2, "Halted", { report: report("Halted", { halt }) });
  const text = textOf(observe([primary(), standby(1), halted]));
  expect(text).toContain("! m-2 (Halted): Wrong bucket. Correct it. To resume m-2, run:");
  expect(text).toMatch(
    /^ +kubectl -n x exec m-2 -c metamaster -- metamaster resume --reason ForeignCluster$/m,
  );
});

test("lost objects are a problem, with what can't be restored", () => {
  const lastLoss = { noticed: "2026-05-04T11:00:00Z", objects: 2, slots: { from: 3, through: 5 } };
  const { health: is, problems } = statusView(
    observe([primary({ verification: { lastLoss } }), standby(1), standby(2)]),
  );
  const message = expect.stringMatching(/no point in time in slots 3 to 5 can be restored/);
  expect([is, problems]).toEqual(["Degraded", [{ reason: "LOST", message }]]);
});

test("a loss that was repaired long ago is no problem", () => {
  const lastLoss = { noticed: "2020-05-04T11:00:00Z", objects: 2, isRepaired: true };
  const members = [primary({ verification: { lastLoss } }), standby(1), standby(2)];
  expect(statusView(observe(members)).problems).toEqual([]);
});

test("the requests of all members are added up, with the primary's advice", () => {
  const requests = { puts: 5e6, gets: 10e6 };
  const members = [primary({ requests: { ...requests, cause: "Wal" } }), standby(1, { requests })];
  expect(textOf(observe(members))).toMatch(
    /^Requests +10 million write and 20 million read requests [^]* 58\s+USD[^]*`wal.maxDelay`/m,
  );
});

test("a quarantine is shown, and is no problem", () => {
  const quarantines = { count: 1, newest: "/data/q", isComplete: false };
  expect(statusView(observe([primary({ quarantines }), standby(1), standby(2)]))).toMatchObject({
    health: "Ready",
    quarantines: ["m-0: data that the log lacks is in /data/q"],
  });
});

test("a primary that answers only through the control plane is Unknown", () => {
  const members = [primary(), standby(1), standby(2)];
  const viewAfter = (name: string) => {
    const ready = { type: "Ready", status: "Unknown", reason: "NotObserved", message: "" } as const;
    const conditions = [{ ...ready, lastTransitionTime: "2026-05-04T11:00:00Z" }];
    const seen = members.map((each) => ({
      name: each.name,
      role: each.name === name ? ("Unknown" as const) : ("Standby" as const),
      slot: 9,
    }));
    return statusView(observe(members, {}, { epoch: 3, conditions, members: seen }));
  };
  expect(viewAfter(primary().name)).toMatchObject({ health: "Unknown", problems: [] });
  expect(viewAfter(standby(1).name).health).toBe("Ready");
});

test("problems that only the operator sees are shown, and its silence, too", () => {
  const condition = {
    type: "Degraded",
    status: "True" as const,
    reason: "SpecNotApplied",
    message: "spec.databases is wrong.",
    lastTransitionTime: "2026-05-04T11:00:00Z",
  };
  const members = [primary(), standby(1), standby(2)];
  const reasons = (reported: Status): string[] =>
    statusView(observe(members, {}, reported)).problems.map(({ reason }) => reason);
  expect(reasons({ epoch: 3, conditions: [condition] })).toEqual(["SpecNotApplied"]);
  for (const reason of ["RolloutFailed", "ResourceRefused"]) {
    expect(reasons({ epoch: 3, conditions: [{ ...condition, reason }] })).toEqual([reason]);
  }
  const refused = { ...condition, type: "Progressing", reason: "ChangeBlocked" };
  expect(reasons({ epoch: 3, conditions: [refused] })).toEqual(["ChangeBlocked"]);
  expect(reasons({ epoch: 2 })).toEqual(["OperatorSilent"]);
});

test.each([
  ["is younger than the window", "2026-05-04T09:00:00.000Z", "24h", "2026-05-04T09:00:00.000Z"],
  ["is older than the resource", "2026-04-01T00:00:00.000Z", "240h", "2026-04-24T12:00:00.000Z"],
  ["has no window", "2026-05-04T11:45:00.000Z", "0s", "2026-05-04T11:45:00.000Z"],
  ["is unknown", undefined, "24h", undefined],
])("the restorable window follows a history that %s", (_what, oldest, window, from) => {
  const members = [
    primary({ oldestSnapshotWallMs: oldest === undefined ? oldest : Date.parse(oldest) }),
  ];
  expect(statusView(observe(members, { retention: { window } })).restorable?.from).toBe(from);
});

describe("a backup", () => {
  const backup = { bucket: { url: "s3://backups/meta" }, schedule: "@hourly" };
  const time = "2026-05-04T10:00:00Z";
  const observed = (changes: object): Observation =>
    observe(
      [primary(), standby(1), standby(2)],
      { backup },
      {
        epoch: 3,
        backup: {
          state: "Succeeded",
          store: backup.bucket.url,
          schedule: backup.schedule,
          since: time,
          lastSuccess: { job: "a", startTime: time, time },
          ...changes,
        },
      },
    );

  test("shows its last success", () => {
    expect(textOf(observed({}))).toMatch(/^Last backup +succeeded 2 h 0 min ago$/m);
  });

  test("is a problem once it is overdue, also if the operator doesn't say so", () => {
    expect(statusView(observed({ dueBy: "2026-05-04T11:59:00Z" }))).toMatchObject({
      health: "Degraded",
      problems: [{ reason: "BackupMissed" }],
    });
  });

  test("in another store doesn't count", () => {
    expect(textOf(observed({ store: "s3://old/meta" }))).toMatch(/^Last backup +unknown/m);
  });
});

test("the status is Unknown if the operator reaches only the primary on its own node", () => {
  const members = [primary(), standby(1), standby(2)];
  const ready = { type: "Ready", status: "Unknown", reason: "NotObserved", message: "" } as const;
  const conditions = [{ ...ready, lastTransitionTime: "2026-05-04T11:00:00Z" }];
  const seen = [{ name: primary().name, role: "Primary" as const, slot: 9 }];
  const view = statusView(observe(members, {}, { epoch: 3, conditions, members: seen }));
  expect(view.health).toBe("Unknown");
});

test("the first upload of adopted databases is not healthy, and shows its progress", () => {
  const ship = {
    durableLagSeconds: 0,
    firstUpload: { doneBytes: 4e11, totalBytes: 1e12 },
    tableSecondsLeft: 4800,
  };
  expect(health([primary({ ship })], { replicas: 1 })).toBe("NotDurable");
  expect(textOf(observe([primary({ ship })], { replicas: 1 }))).toMatch(
    /until the first upload ends: 40 %, about 1 h 20 min\s+left/,
  );
});

test("the status says which file the writes are waiting for", () => {
  const awaitedFile = { path: "export.tar", bytes: 3e8, otherFiles: 0, seconds: 20 };
  const ship = { durableLagSeconds: 20, awaitedFile };
  expect(textOf(observe([primary({ ship })], { replicas: 1 }))).toContain("export.tar");
});
