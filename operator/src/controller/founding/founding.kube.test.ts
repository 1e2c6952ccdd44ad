import { afterAll, afterEach, beforeAll, beforeEach, expect, test } from "@jest/globals";
import { permitOf } from "../../objects/founding-lease.ts";
import { failJob, jobsOf } from "../../testing/fake-jobs.ts";
import { OperatorFixture } from "../../testing/operator-fixture.ts";
import { clusterDeleted, having, notFounded } from "../../testing/test-reports.ts";

let fixture: OperatorFixture;

beforeAll(async () => {
  fixture = await OperatorFixture.start();
}, 30 * 60_000);

afterAll(async () => await fixture?.server.stop());
beforeEach(async () => await fixture.beforeEach());
afterEach(async () => await fixture.afterEach());

const credentials = { secretRef: { name: "of-backups" } };
const backup = { bucket: { url: "s3://backups/a", credentials }, schedule: "* * * * *" };
const spec = { replicas: 2, backup };
const newest = { backup: "17", time: "2026-01-01T00:00:00.000Z" };

const permit = async (): Promise<string | undefined> => permitOf(await fixture.get("lease"));
const phase = async (): Promise<string | undefined> => (await fixture.cluster()).status?.phase;

async function untilPermit(value: string): Promise<void> {
  await fixture.until(`the permit is ${value}`, async () => (await permit()) === value);
}

function reportEmpty(ordinal: number): void {
  fixture.pods.setRole(ordinal, "Syncing", -1, 0);
  fixture.pods.report(ordinal, having(notFounded));
}

async function startEmpty(): Promise<void> {
  await fixture.until("the StatefulSet exists", async () => !(await fixture.isGone("statefulset")));
  expect(await permit()).toBe("No");
  await fixture.setRevision("r1");
  for (const ordinal of [0, 1]) {
    reportEmpty(ordinal);
    await fixture.pods.create(ordinal, "r1");
  }
}

/** No pod may found a cluster while another one has the previous template. */
async function replacePods(): Promise<void> {
  for (const ordinal of [0, 1]) {
    const permits: (string | undefined)[] = [];
    await fixture.until(`pod ${ordinal} is replaced`, async () => {
      const given = await permit();
      const isGone = await fixture.isPodGone(ordinal);
      // Once the last old pod is gone, the permit may come at any moment.
      if (!isGone) permits.push(given);
      return isGone;
    });
    if (ordinal === 0) permits.push(await permit());
    expect(permits).not.toContain(backup.bucket.url);
    await fixture.pods.create(ordinal, "r2");
  }
}

/** Runs the command with which the message of Ready ends. */
async function followAdvice(): Promise<void> {
  const [, words = "", patch = ""] =
    /: kubectl (patch .* -p) '(.*)'$/.exec(await fixture.condition("Ready")) ?? [];
  await fixture.server.kubectl([...words.split(" "), patch]);
}

test("a new cluster is founded only once it is known that it has no backups", async () => {
  await fixture.apply(spec);
  await startEmpty();
  await failJob(fixture, "check", "BucketAccessDenied");
  await fixture.untilCondition(
    "Ready",
    /^False NoPrimary .*check for them fails.*Secret of-backups/,
  );
  expect([await permit(), await phase()]).toEqual(["No", "BackupsFailing"]);
  expect(await fixture.get("cronjob", `${fixture.name}-backup`)).toHaveProperty(
    "spec.suspend",
    true,
  );
  await fixture.apply({ ...spec, backup: { ...backup, bucket: { url: "s3://backups/a" } } });
  await failJob(fixture, "check", "ClusterNotFounded");
  await untilPermit("Yes");
  await fixture.untilCondition("BackupsHealthy", /^Unknown/);
  expect(await phase()).toBe("Starting");
  // The answer was about another prefix.
  await fixture.apply({ ...spec, backup: { ...backup, bucket: { url: "s3://backups/b" } } });
  await untilPermit("No");
  await failJob(fixture, "check", "ClusterNotFounded");
  await untilPermit("Yes");
  fixture.pods.setRole(0, "Primary", 1);
  await fixture.until(
    "the first backup starts",
    async () => (await jobsOf(fixture, "backup")).length === 1,
  );
  expect(await jobsOf(fixture, "check")).toEqual([]);
  expect((await fixture.cluster()).status?.backup).toMatchObject({ state: "Pending" });
  expect(await fixture.get("cronjob", `${fixture.name}-backup`)).toHaveProperty(
    "spec.suspend",
    false,
  );
});

test("a new resource with backups and a stale source waits for the step in its message", async () => {
  await fixture.apply({
    ...spec,
    bootstrap: { from: { url: "s3://other/b", region: "r", slot: 3 } },
  });
  await startEmpty();
  await failJob(fixture, "check", "HistoryLost", newest);
  await fixture.untilCondition("Ready", /^False HistoryLost .* is 17, from 2026-01-01T00:00:00Z/);
  expect([await permit(), await phase()]).toEqual(["No", "HistoryLost"]);
  await fixture.restartOperator();
  await fixture.expectNoWrites(1500);
  await followAdvice();
  await replacePods();
  await untilPermit(backup.bucket.url);
  expect(JSON.stringify((await fixture.statefulSet()).spec)).toContain("of-backups");
  await fixture.patch("mmc", { spec: { bootstrap: { from: null } } });
  await untilPermit("No");
  await fixture.untilCondition("Ready", /^False HistoryLost/);
  expect(JSON.stringify((await fixture.statefulSet()).spec)).not.toContain("of-backups");
});

test("an existing resource is restored only when no volume can have newer data", async () => {
  await fixture.apply(spec);
  await fixture.startMembers(2);
  const annotations = { "metamaster.io/may-found": null };
  await fixture.patch("lease", {
    metadata: { annotations },
    spec: { holderIdentity: "uid_nonce" },
  });
  const name = `data-${fixture.name}-1`;
  await fixture.create({
    apiVersion: "v1",
    kind: "PersistentVolumeClaim",
    metadata: { name, labels: { "metamaster.io/cluster": fixture.name } },
    spec: {
      accessModes: ["ReadWriteOnce"],
      volumeName: "v",
      resources: { requests: { storage: "1Ti" } },
    },
  });
  reportEmpty(0);
  fixture.pods.setRole(1, "Halted", 9);
  fixture.pods.report(1, clusterDeleted);
  await failJob(fixture, "check", "HistoryLost", newest);
  await fixture.untilCondition("Ready", /^False HistoryLost .* is 17.*-1 may have the newest data/);
  reportEmpty(1);
  await fixture.untilCondition("Ready", /^False HistoryLost .*kubectl patch/);
  await followAdvice();
  await fixture.until("pod 0 is replaced", () => fixture.isPodGone(0));
  fixture.pods.silence(1);
  await replacePods();
  await fixture.untilCondition("Ready", /Waiting for \S+-1\./);
  expect(await permit()).toBeUndefined();
  reportEmpty(1);
  await untilPermit(backup.bucket.url);
  expect(await fixture.get("lease")).toHaveProperty("spec.holderIdentity", "");
  expect((await fixture.events()).filter((each) => each.startsWith("HistoryLost"))).toHaveLength(1);
});

test("a resource without backups is not held back", async () => {
  await fixture.apply({ replicas: 2 });
  await fixture.untilCondition("Ready", /^False/);
  expect(await permit()).toBe("Yes");
});

test("a resource that adopts waits for the check of its backups", async () => {
  await fixture.apply({ ...spec, bootstrap: { type: "Adopt" } });
  await startEmpty();
  await failJob(fixture, "check", "ClusterNotFounded");
  await untilPermit("Yes");
});
