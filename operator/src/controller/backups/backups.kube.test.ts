import { afterAll, afterEach, beforeAll, beforeEach, expect, test } from "@jest/globals";
import type { V1Job } from "@kubernetes/client-node";
import type { RunStatus } from "../../../../crds/src/index.ts";
import { failJob, finishJob, jobsOf } from "../../testing/fake-jobs.ts";
import { OperatorFixture } from "../../testing/operator-fixture.ts";

let fixture: OperatorFixture;

beforeAll(async () => {
  fixture = await OperatorFixture.start();
}, 30 * 60_000);

afterAll(async () => await fixture?.server.stop());
beforeEach(async () => await fixture.beforeEach());
afterEach(async () => await fixture.afterEach());

const drill = { schedule: "@weekly", check: ["/check"] };
const backup = { bucket: { url: "s3://backups/a" }, schedule: "0 * * * *", drill };

async function untilState(state: string): Promise<RunStatus | undefined> {
  await fixture.until(`the backup is ${state}`, async () => {
    const { metadata, status } = await fixture.cluster();
    return status?.observedGeneration === metadata.generation && status?.backup?.state === state;
  });
  return (await fixture.cluster()).status?.backup;
}

/** Only a resource that has led its cluster makes backups. */
async function applyToStoppedCluster(): Promise<void> {
  await fixture.apply({ replicas: 0 });
  await fixture.untilCondition("Ready", /ScaledToZero/);
  const lastSnapshot = { slot: 1, time: "2026-01-01T00:00:00Z" };
  await fixture.patchStatus("mmc", fixture.name, { lastSnapshot });
  await fixture.apply({ replicas: 0, backup });
}

async function endJob(job: string, time: string, reason?: string): Promise<void> {
  await fixture.server.kubectl(["create", "job", job, `--from=cronjob/${fixture.name}-backup`]);
  await finishJob(fixture, job, time, reason);
}

test("a new resource without members makes no backups, because it may be a copy", async () => {
  await fixture.apply({ replicas: 0, backup });
  await untilState("Pending");
  const cronJob = await fixture.get("cronjob", `${fixture.name}-backup`);
  expect(cronJob).toHaveProperty("spec.suspend", true);
});

test("the status keeps the results of deleted Jobs, but not those of another store", async () => {
  await applyToStoppedCluster();
  expect(await untilState("Pending")).toHaveProperty("dueBy");
  await endJob("good", "2100-01-01T00:00:00Z");
  await untilState("Succeeded");
  await endJob("late", "2100-01-02T00:00:00Z", "DeadlineExceeded");
  await untilState("Failed");
  await fixture.server.kubectl(["delete", "job", "good"]);
  await fixture.restartOperator();
  await fixture.apply({ replicas: 0, backup: { ...backup, schedule: "@daily" } });
  expect(await untilState("Failed")).toMatchObject({
    lastSuccess: { job: "good" },
    lastFailure: { job: "late", reason: "DeadlineExceeded" },
  });
  expect((await fixture.events()).filter((each) => each.startsWith("BackupFailed"))).toHaveLength(
    1,
  );
  await fixture.apply({ replicas: 0, backup: { ...backup, bucket: { url: "s3://backups/b" } } });
  expect(await untilState("Pending")).not.toHaveProperty("lastSuccess");
  await fixture.expectNoWrites(1200);
  await fixture.apply({ replicas: 0 });
  await fixture.until("the CronJobs and their status are gone", async () => {
    const isGone = await fixture.isGone("cronjob", `${fixture.name}-drill`);
    return isGone && (await fixture.cluster()).status?.backup === undefined;
  });
});

test("a drill fails if its master has crashed, although its Job is complete", async () => {
  await applyToStoppedCluster();
  await untilState("Pending");
  expect(await fixture.get("cronjob", `${fixture.name}-drill`)).toHaveProperty(
    "spec.suspend",
    true,
  );
  await endJob("before-drills", "2099-01-01T00:00:00Z");
  await untilState("Succeeded");
  expect(await fixture.get("cronjob", `${fixture.name}-drill`)).toHaveProperty(
    "spec.suspend",
    false,
  );
  for (const [index, state] of ["Succeeded", "Failed", "Succeeded"].entries()) {
    const name = `drill-${index}`;
    const from = `--from=cronjob/${fixture.name}-drill`;
    const created = await fixture.server.kubectl(["create", "job", name, from, "-o", "json"]);
    const { metadata, spec } = (JSON.parse(created) as V1Job).spec!.template;
    await fixture.create({ apiVersion: "v1", kind: "Pod", metadata: { ...metadata, name }, spec });
    const master = {
      name: (await fixture.cluster()).spec.template.spec.containers[0]?.name,
      image: "",
      imageID: "",
      ready: false,
    };
    const crash = { restartCount: 1, lastState: { terminated: { exitCode: 2 } } };
    await fixture.patchStatus("pod", name, {
      initContainerStatuses: [{ ...master, ...(state === "Failed" ? crash : { restartCount: 0 }) }],
    });
    await finishJob(fixture, name, `2100-01-0${index + 1}T00:00:00Z`);
    await fixture.until(
      `the drill is ${state}`,
      async () => (await fixture.cluster()).status?.drill?.state === state,
    );
  }
  expect((await fixture.cluster()).status?.drill?.lastFailure).toMatchObject({
    job: "drill-1",
    message: expect.stringMatching(/had crashed.*exit code 2/),
  });
});

test("a stuck Job that is deleted counts as failed", async () => {
  await applyToStoppedCluster();
  const before = await untilState("Pending");
  const active = { job: "stuck", problem: "Container backup can't start." };
  await fixture.patchStatus("mmc", fixture.name, { backup: { ...before, active } });
  await fixture.restartOperator();
  expect((await untilState("Failed"))?.lastFailure).toMatchObject({ job: "stuck" });
});

test("the first backup starts with the first snapshot, and its failure names the Secret", async () => {
  const bucket = { ...backup.bucket, credentials: { secretRef: { name: "absent" } } };
  await fixture.apply({ replicas: 2, backup: { ...backup, bucket } });
  await fixture.untilCondition("BackupsHealthy", /^Unknown NotObserved/);
  expect(await jobsOf(fixture, "backup")).toEqual([]);
  await fixture.startMembers(2);
  await failJob(fixture, "backup", "BucketAccessDenied");
  await fixture.untilCondition("BackupsHealthy", /^False BackupsFailing .*Secret absent exists/);
  expect((await fixture.cluster()).status?.phase).toBe("BackupsFailing");
  expect(await fixture.condition("Ready")).toMatch(/^True/);
  expect(await jobsOf(fixture, "backup")).toHaveLength(1);
});

test("a mistake in spec.backup is named, and the members are reconciled", async () => {
  const metadata = { name: `${fixture.name}-backup` };
  await fixture.create({ apiVersion: "v1", kind: "ServiceAccount", metadata });
  const serviceAccount = { name: "own" };
  const mistakes: readonly [object, string][] = [
    [{}, "the operator did not create it"],
    [{ serviceAccount, schedule: "every hour" }, "spec.backup.schedule"],
    [{ serviceAccount, schedule: "0 0 L * *" }, "The API server rejects it"],
  ];
  for (const [index, [mistake, message]] of mistakes.entries()) {
    await fixture.apply({ replicas: index + 1, backup: { ...backup, ...mistake } });
    expect((await untilState("Invalid"))?.message).toContain(message);
    expect((await fixture.statefulSet()).spec?.replicas).toBe(index + 1);
  }
  expect((await fixture.cluster()).status?.drill?.state).toBe("Pending");
});

test("bootstrap.from takes only one of slot, time and backup", async () => {
  const from = { url: "s3://backups/a", backup: "latest" };
  const both = { from: { ...from, time: "2026-05-04T12:00:00Z" } };
  await expect(fixture.apply({ bootstrap: both })).rejects.toThrow("can't be combined");
  await fixture.apply({ bootstrap: { from } });
});

test("a drill that Pod Security keeps from being isolated is refused, with the ways out", async () => {
  const { name, server } = fixture;
  await applyToStoppedCluster();
  await untilState("Pending");
  await endJob("first", "2100-01-01T00:00:00Z");
  await untilState("Succeeded");
  const label = "pod-security.kubernetes.io/enforce";
  await server.kubectl(["label", "namespace", "default", `${label}=restricted`]);
  try {
    await server.kubectl(["create", "job", "drill", `--from=cronjob/${name}-drill`]);
    const drillStatus = async () => (await fixture.cluster()).status?.drill;
    await fixture.until(
      "the drill is blocked",
      async () => (await drillStatus())?.state === "Blocked",
    );
    expect((await drillStatus())?.message).toMatch(/drill\.network: Open.*PodSecurity.*NET_ADMIN/);
  } finally {
    await server.kubectl(["label", "namespace", "default", `${label}-`]);
  }
});
