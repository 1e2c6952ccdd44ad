import { describe, expect, test } from "@jest/globals";
import type { V1Pod } from "@kubernetes/client-node";
import type { RunKind, RunStatus } from "../../../../crds/src/index.ts";
import { runOf } from "../../objects/stores/cron-jobs.ts";
import { testCluster } from "../../testing/test-cluster.ts";
import { dueBy } from "./backups.ts";
import { failureOf, podProblem } from "./job-result.ts";
import { nextStartMs, settingsError } from "./run-settings.ts";
import { runEvents, stateOf } from "./run-state.ts";

/** A Monday. */
const at = (time: string): string => `2026-05-04T${time}:00Z`;
const nowMs = Date.parse(at("12:00"));

const success = (time: string) => ({
  lastSuccess: { job: "s", startTime: at(time), time: at(time) },
});
const failure = (time: string) => ({
  lastFailure: { job: "f", time: at(time), reason: "PodFailed", message: "" },
});
const overdue = { dueBy: at("11:59") };

test.each([
  ["Pending", "no run", {}],
  ["Pending", "a first run", { active: { job: "a" } }],
  ["Succeeded", "a success after a failure", { ...failure("10:00"), ...success("11:00") }],
  ["Failed", "a failure after a success", { ...success("10:00"), ...failure("11:00") }],
  ["Failed", "both at once", { ...success("11:00"), ...failure("11:00") }],
  ["Failed", "a failure and a new run", { ...failure("11:00"), active: { job: "a" } }],
  ["Missed", "no run in time", overdue],
  ["Missed", "an old success", { ...success("09:00"), ...overdue }],
  ["Missed", "a run that hangs", { ...success("09:00"), ...overdue, active: { job: "a" } }],
  ["Blocked", "a stuck Job", { ...success("11:00"), active: { job: "a", problem: "p" } }],
])("the state is %s with %s", (state, _what, facts) => {
  const all = { store: "s", schedule: "@daily", since: at("08:00"), dueBy: at("13:00"), ...facts };
  expect(stateOf("backup", all, nowMs).state).toBe(state);
});

test.each([
  ["0 * * * *", "2026-05-04T13:00"],
  ["5/20 * * * ?", "2026-05-04T12:05"],
  ["0 5 * * sun", "2026-05-10T05:00"],
  ["0 0 20 * 2", "2026-05-05T00:00"],
  ["0 0 29 2 *", "2028-02-29T00:00"],
  ["@weekly", "2026-05-10T00:00"],
  ["@midnight", "2026-05-05T00:00"],
  ["0 0 30 2 *", undefined],
  ["61 * * * *", undefined],
  ["* * * * * *", undefined],
  ["@every 1h", undefined],
  ["TZ=Europe/Paris 0 * * *", undefined],
])("the schedule %s starts next at %s", (schedule, time) => {
  expect(nextStartMs(schedule, nowMs)).toBe(time && Date.parse(`${time}Z`));
});

describe("the settings", () => {
  const drill = { schedule: "@weekly", check: ["/check"] };
  const errorOf = (kind: RunKind, changes: object, spec: object = {}): string | undefined => {
    const backup = { bucket: { url: "s3://backups/meta" }, schedule: "@daily", drill, ...changes };
    const cluster = testCluster({ ...spec, backup });
    const run = runOf(cluster, kind);
    return run === undefined ? "no run" : settingsError(cluster, run, nowMs);
  };

  test("may not name a prefix that overlaps with the log's, unless in another store", () => {
    for (const url of ["s3://bucket", "s3://bucket/meta/", "s3://bucket/meta/backups"]) {
      expect(errorOf("backup", { bucket: { url } })).toContain("overlap");
    }
    const other = { url: "s3://bucket/meta", endpoint: "https://other" };
    expect(errorOf("backup", { bucket: other })).toBeUndefined();
  });

  test("must encrypt the backups of an encrypted cluster", () => {
    const bucket = { url: "s3://bucket/meta", encryption: { secretRef: { name: "keys" } } };
    expect(errorOf("backup", {}, { bucket })).toContain("spec.backup.bucket.encryption");
  });

  test("may not give a drill the members' ServiceAccount", () => {
    const named = { drill: { ...drill, serviceAccount: { name: "meta" } } };
    expect(errorOf("drill", named)).toContain("members' ServiceAccount");
    expect(errorOf("drill", {}, { serviceAccount: { name: "meta-drill" } })).toContain("members'");
  });
});

function podWith(status: object, created = "11:59"): V1Pod {
  return { metadata: { name: "p", creationTimestamp: at(created) }, status } as unknown as V1Pod;
}

const init = (status: object) => ({
  initContainerStatuses: [{ name: "master", restartCount: 0, started: false, ...status }],
});
const waiting = (reason: string) => init({ state: { waiting: { reason } } });
const running = (time: string) => init({ state: { running: { startedAt: at(time) } } });
const unscheduled = { conditions: [{ type: "PodScheduled", status: "False", message: "no node" }] };
const crashed = {
  restartCount: 1,
  lastState: { terminated: { exitCode: 2, message: "Corruption" } },
};

test.each([
  ["is starting", podWith(waiting("PodInitializing")), undefined],
  ["never starts", podWith(waiting("PodInitializing"), "11:00"), "has not started"],
  ["lacks its image", podWith(waiting("ErrImagePull")), "ErrImagePull"],
  ["waits for its claim", podWith(unscheduled, "12:00"), undefined],
  ["has no node", podWith(unscheduled, "11:58"), "no node"],
  ["has a master that opens its databases", podWith(running("11:58"), "10:00"), undefined],
  [
    "has a master that never serves",
    podWith(running("11:00"), "10:00"),
    "has not passed its probe",
  ],
  [
    "has an isolated master that never serves",
    podWith(
      init({
        name: "metamaster-databases",
        started: true,
        state: { running: { startedAt: at("11:00") } },
      }),
      "10:00",
    ),
    "The master has not passed its probe",
  ],
  ["has a master that crashes", podWith(init(crashed)), "exit code 2: Corruption"],
])("the problem of a pod that %s", (_what, pod, expected) => {
  expect(podProblem(pod, nowMs)).toEqual(expected && expect.stringContaining(expected));
});

test("the master of a drill gets twice as long as its last start, and five minutes", () => {
  const pod = podWith(running("11:40"), "10:00");
  expect(podProblem(pod, nowMs, 600)).toBeUndefined();
  expect(podProblem(pod, nowMs, 300)).toContain("has not passed its probe");
});

const ended = (name: string, exitCode: number, message = "") => ({
  name,
  state: { terminated: { exitCode, message } },
});

test("a failure names the container that caused it, and not the master that was stopped", () => {
  const end = { hasSucceeded: false, time: at("12:00"), reason: "BackoffLimitExceeded" };
  const checked = podWith({
    initContainerStatuses: [ended("metamaster", 0), ended("master", 143)],
    containerStatuses: [ended("metamaster-check", 1, "3 rows\n")],
  });
  expect(failureOf("drill", end, checked, undefined)).toEqual({
    reason: "CheckFailed",
    message: "Container metamaster-check ended with exit code 1: 3 rows",
  });
  const damaged = podWith({
    initContainerStatuses: [ended("metamaster", 5, "50 %\nerror: damaged\n  what to do: this\n")],
  });
  expect(failureOf("drill", end, damaged, undefined)).toEqual({
    reason: "RestoreFailed",
    message: "Container metamaster ended with exit code 5: damaged; what to do: this",
  });
});

test.each([
  ["* * * * *", success("12:00").lastSuccess, "12:04"],
  ["*/10 * * * *", success("12:00").lastSuccess, "12:20"],
  ["0 18 * * *", success("12:00").lastSuccess, "19:00"],
  ["* * * * *", { ...success("12:00").lastSuccess, startTime: at("11:40") }, "12:24"],
  ["* * * * *", undefined, "12:01"],
])("with the schedule %s and the success %j, the next one is due by %s", (schedule, last, time) => {
  expect(dueBy(schedule, at("11:00"), last)).toBe(at(time));
});

test("a problem that each Job has is one event", () => {
  const base = { store: "s", schedule: "* * * * *", message: "m" };
  const failed = (job: string, reason: string): RunStatus => ({
    ...base,
    state: "Failed",
    lastFailure: { job, reason, time: "", message: "" },
  });
  const blocked: RunStatus = { ...base, state: "Blocked" };
  const runs = [
    blocked,
    failed("a", "PodFailed"),
    blocked,
    failed("b", "BackupFailed"),
    failed("c", "BackupFailed"),
  ];
  const events = runs.flatMap((backup, index) =>
    runEvents({ backup: runs[index - 1] }, { backup }),
  );
  expect(events.map(({ reason }) => reason)).toEqual(["BackupBlocked", "BackupFailed"]);
});
