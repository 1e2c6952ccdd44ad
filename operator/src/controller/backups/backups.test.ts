import { expect, test } from "@jest/globals";
import type { V1CronJob, V1Job } from "@kubernetes/client-node";
import type { Status } from "../../../../crds/src/index.ts";
import { runOf, singleJob } from "../../objects/stores/cron-jobs.ts";
import { testCluster } from "../../testing/test-cluster.ts";
import type { Member } from "../../members/member.ts";
import { testMember } from "../../testing/test-members.ts";
import { Backups, type BackupsDeps } from "./backups.ts";

// A real API server would need real minutes for these.

const START_MS = Date.parse("2026-05-04T12:00:00Z");

/** The seconds after which the operator deletes a Job whose container has this state. */
async function deletedAfter(schedule: string, state: object): Promise<number | undefined> {
  const cluster = testCluster({ backup: { bucket: { url: "s3://backups/meta" }, schedule } });
  const { metadata } = singleJob(cluster, runOf(cluster, "backup")!, "i", "j");
  const created = { creationTimestamp: new Date(START_MS) };
  const job: V1Job = { metadata: { ...metadata, ...created } };
  const containerStatuses = [{ name: "metamaster", restartCount: 0, state }];
  let seconds = 0;
  let deleted: number | undefined;
  const backups = new Backups("i", {
    store: {
      get: (kind: string) => (kind === "Job" ? job : undefined),
      current: () => undefined,
      listOf: () => [job],
    },
    writer: {
      checkOwner: async () => undefined,
      apply: async () => false,
      delete: async () => void (deleted ??= seconds),
    },
    lookup: { podOfJob: async () => ({ metadata: created, status: { containerStatuses } }) },
    clock: { wallMs: () => START_MS + seconds * 1000, monotonicMs: () => seconds * 1000 },
  } as unknown as BackupsDeps);
  let status: Status = { lastSnapshot: { slot: 1, time: "" } };
  for (; seconds <= 7200; seconds += 30) {
    status = await backups.reconcile({ cluster: { ...cluster, status }, members: [] }, undefined);
  }
  return deleted;
}

test.each([
  ["* * * * *", { waiting: { reason: "ErrImagePull" } }, 60],
  ["0 * * * *", { waiting: { reason: "ErrImagePull" } }, 3600],
  ["* * * * *", { waiting: { reason: "ContainerCreating" } }, 360],
  ["* * * * *", { running: {} }, undefined],
])(
  "with the schedule %s, a Job in the state %j is deleted after %s s",
  async (schedule, state, seconds) => {
    expect(await deletedAfter(schedule, state)).toBe(seconds);
  },
);

const report = { reason: "", epoch: 1, since: "", oldestSnapshotWallMs: 1 };
const membersThat: Readonly<Record<string, readonly Member[]>> = {
  lead: [testMember(0, "Primary", { report: { ...report, role: "Primary" } })],
  follow: [
    testMember(0, "Standby", {
      report: { ...report, role: "Standby", ineligibleReason: "LedElsewhere" },
    }),
  ],
  stop: [],
};

test.each([
  [["stop"], true],
  [["stop", "follow"], true],
  [["lead", "follow"], true],
  [["lead", "follow", "stop"], true],
  [["follow", "lead"], false],
  [["lead", "stop"], false],
])("only the resource that leads a cluster expires its backups: %j", async (steps, isSuspended) => {
  const cluster = testCluster({
    backup: { bucket: { url: "s3://backups/meta" }, schedule: "@daily" },
  });
  const applied: V1CronJob[] = [];
  const backups = new Backups("i", {
    store: { get: () => undefined, current: () => undefined, listOf: () => [] },
    writer: {
      checkOwner: async () => undefined,
      apply: async (manifest: V1CronJob) => applied.push(manifest),
    },
    clock: { wallMs: () => START_MS, monotonicMs: () => 0 },
  } as unknown as BackupsDeps);
  let status: Status = {};
  for (const members of steps.map((step) => membersThat[step] ?? [])) {
    status = await backups.reconcile({ cluster: { ...cluster, status }, members }, undefined);
  }
  const { spec } = applied.findLast(({ kind }) => kind === "CronJob")!;
  expect(spec?.suspend === true).toBe(isSuspended);
});
