import { mkdtempSync, readdirSync, rmSync, utimesSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { SystemClock } from "../base/system/system-clock.ts";
import { SystemRandom } from "../base/system/system-random.ts";
import type { Bucket } from "../bucket/bucket.ts";
import { openBucket } from "../bucket/open.ts";
import { createCluster } from "./cluster-identity.ts";
import { MemberRecords } from "./member-records.ts";

const never = new AbortController().signal;
let folder: string;
let bucket: Bucket;

beforeEach(async () => {
  folder = mkdtempSync(join(tmpdir(), "metamaster-member-records-"));
  const parts = {
    clock: new SystemClock(),
    random: new SystemRandom(),
    onRetry: () => undefined,
    onRejected: () => undefined,
  };
  bucket = await openBucket({ url: `file://${folder}` }, parts);
});

afterEach(async () => {
  await bucket.close();
  rmSync(folder, { recursive: true, force: true });
});

const record = { role: "Standby", canTakeOver: true, validForMs: 45_000 };
const clock = new SystemClock();

test("ages are those of the store's clock, and old or damaged records are left out", async () => {
  const deps = { bucket, clock, random: new SystemRandom() };
  const { cluster } = await createCluster(deps, { name: "test", uid: undefined }, never);
  const of = (member: string) => new MemberRecords({ ...deps, cluster: cluster.uid, member });
  const self = of("self");
  for (const [member, age] of Object.entries({ fresh: 10, late: 60, gone: 90_000, self: 0 })) {
    await (member === "self" ? self : of(member)).store(record, never);
    // The store's clock is an hour behind.
    const seconds = Date.now() / 1000 - 3600 - age;
    utimesSync(join(folder, `members/${member}.status`), seconds, seconds);
  }
  writeFileSync(join(folder, "members/damaged.status"), "{");
  expect(await self.readOthers(never)).toMatchObject([
    { name: "fresh", canTakeOver: true, isSilent: false },
    { name: "late", isSilent: true },
  ]);
});

test("a member stores nothing in a prefix without its cluster", async () => {
  await new MemberRecords({ bucket, clock, cluster: "uid", member: "a" }).store(record, never);
  expect(readdirSync(folder)).not.toContain("members");
});
