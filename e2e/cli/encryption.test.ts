import { createHash, randomBytes } from "node:crypto";
import {
  copyFileSync,
  cpSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { beforeEach, expect, jest, test } from "@jest/globals";
import { BucketFolder } from "./damaged-bucket.ts";
import { slowTest } from "../tools/slow-test.ts";
import { listKeys, put } from "./key-value.ts";
import type { MemberProcess } from "./member-process.ts";
import { TestCluster } from "./test-cluster.ts";

jest.setTimeout(180_000);

const cluster = new TestCluster();
const TEXT = "a row that must not be readable";
/** Too large for a log entry. */
const PIN = "12345".padEnd(300_000);

let keys: string;
beforeEach(() => {
  keys = join(cluster.root, "keys");
  mkdirSync(keys);
  writeFileSync(join(keys, "1"), randomBytes(32).toString("base64"));
});

test("an encrypted cluster fails over and restores, and its bucket has no readable row", async () => {
  const bucket = join(cluster.root, "bucket");
  const environment = { METAMASTER_BUCKET_ENCRYPTION_KEYS_DIRECTORY: keys };
  const options = { bucket, environment };
  const alpha = await cluster.start("alpha", "Primary", options);
  const beta = await cluster.start("beta", "Standby", options);
  for (let row = 0; row < 50; row++) await put(await alpha.masterUrl(), `row-${row}`, TEXT);
  await alpha.end();
  await beta.untilRole("Primary");
  expect(await listKeys(await beta.masterUrl())).toHaveLength(50);
  await beta.stop();
  for (const name of readdirSync(bucket, { recursive: true, withFileTypes: true })) {
    if (!name.isFile()) continue;
    const bytes = readFileSync(join(name.parentPath, name.name));
    expect([name.name, bytes.includes(TEXT), bytes.subarray(0, 4).toString()]).toEqual([
      name.name,
      false,
      "MMC1",
    ]);
  }
  const target = join(cluster.root, "restored");
  expect(await beta.cli("restore", "--to", target)).toMatchObject({ code: 0 });
  expect(await beta.cli("verify", "--deep")).toMatchObject({ code: 0 });
  renameSync(join(keys, "1"), join(cluster.root, "lost"));
  writeFileSync(join(keys, "2"), randomBytes(32).toString("base64"));
  expect((await beta.cli("restore", "--to", `${target}-2`)).err).toMatch(
    /cluster\.json in \S+ is encrypted with the key [0-9a-f]{16}, which is not in/,
  );
});

slowTest(
  "a member waits for keys that it lacks, at its first start and after a rotation",
  async () => {
    const bucket = join(cluster.root, "bucket");
    const withKeys = (directory: string): object => ({
      bucket,
      environment: { METAMASTER_BUCKET_ENCRYPTION_KEYS_DIRECTORY: directory },
    });
    const first = join(keys, "1");
    const second = join(cluster.root, "2");
    const late = join(cluster.root, "late");
    mkdirSync(late);
    const alpha = cluster.member("alpha", withKeys(late));
    alpha.startKeyValueMaster();
    await alpha.untilProblem(
      "Sync",
      "BucketEncryptionKeyInvalid",
      /late can't be used: it has no files/,
    );
    copyFileSync(first, join(late, "1"));
    await alpha.untilRole("Primary");
    await put(await alpha.masterUrl(), "a", "1");
    await alpha.stop();
    writeFileSync(second, randomBytes(32).toString("base64"));
    copyFileSync(second, join(late, "2"));
    alpha.startKeyValueMaster();
    await alpha.untilRole("Primary");
    const beta = cluster.member("beta", withKeys(keys));
    beta.startKeyValueMaster();
    await beta.untilProblem(
      "Sync",
      "BucketEncryptionKeyMissing",
      /is encrypted with the key [0-9a-f]{16}, which is not in/,
    );
    copyFileSync(second, join(keys, "2"));
    await beta.untilRole("Standby");
    await alpha.end();
    await beta.untilRole("Primary");
    expect(await listKeys(await beta.masterUrl())).toEqual(["a"]);
  },
);

/** A stopped cluster with one row and a large extra file. All have the same name and key. */
async function stoppedCluster(name: string): Promise<MemberProcess> {
  const member = await cluster.start(name, "Primary", {
    bucket: join(cluster.root, `${name}-bucket`),
    environment: { METAMASTER_BUCKET_ENCRYPTION_KEYS_DIRECTORY: keys },
  });
  await put(await member.masterUrl(), name, "1");
  writeFileSync(join(member.data, "pin-of-alice"), PIN);
  await member.stop();
  return member;
}

slowTest(
  "objects reveal no digest, and are refused under another URL unless the first one is named",
  async () => {
    const [ours, theirs] = await Promise.all([stoppedCluster("ours"), stoppedCluster("theirs")]);
    const bucket = join(cluster.root, "ours-bucket");
    const source = join(cluster.root, "theirs-bucket");
    const folder = new BucketFolder(bucket);
    const digest = createHash("sha256").update(PIN).digest();
    expect(folder.keys("tables", /_extra/)).toHaveLength(1);
    for (const key of folder.keys("")) {
      const seen = Buffer.concat([Buffer.from(key), readFileSync(folder.file(key))]);
      const secrets = [digest.subarray(0, 8), digest.toString("hex").slice(0, 16), "alice"];
      expect([key, secrets.filter((secret) => seen.includes(secret))]).toEqual([key, []]);
    }

    rmSync(bucket, { recursive: true });
    cpSync(source, bucket, { recursive: true });
    const original = `--set=bucket.originalUrl=file://${source}`;
    const restore = ["restore", "--to", join(cluster.root, "restored")];
    for (const command of [restore, ["verify", "--deep"], ["log", "list"], ["snapshot", "list"]]) {
      const refused = { code: 1, err: expect.stringContaining(`was created at file://${source}.`) };
      expect(await ours.cli(...command)).toMatchObject(refused);
      expect(await ours.cli(...command, original)).toMatchObject({ code: 0 });
    }

    const { environment } = theirs;
    const fresh = cluster.member("fresh", { bucket, environment });
    for (const [member, code] of [
      [ours, "ForeignCluster"],
      [fresh, "ClusterCopied"],
    ] as const) {
      member.startKeyValueMaster();
      expect(await member.untilRole("Halted")).toMatchObject({ halt: { code } });
      await member.end();
    }
    fresh.environment = { ...environment, METAMASTER_BUCKET_ORIGINAL_URL: `file://${source}` };
    fresh.startKeyValueMaster();
    expect(await listKeys(await fresh.masterUrl())).toEqual(["theirs"]);
  },
);
