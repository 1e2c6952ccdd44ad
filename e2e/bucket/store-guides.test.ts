import { execFile } from "node:child_process";
import { randomBytes } from "node:crypto";
import { resolve } from "node:path";
import { promisify } from "node:util";
import {
  CreateBucketCommand,
  PutBucketLifecycleConfigurationCommand,
  S3Client,
} from "@aws-sdk/client-s3";
import { afterAll, beforeAll, expect, test } from "@jest/globals";
import { bytesSource } from "../../sidecar/src/bucket/byte-source.ts";
import { PART_BYTES } from "../../sidecar/src/bucket/transfer.ts";
import { fencesOf } from "../docs/documents.ts";
import { describeStore } from "../servers/describe-store.ts";
import { FaultProxy } from "../servers/fault-proxy.ts";
import { accessKey, secretKey, StoreServer } from "../servers/server.ts";
import { newBucket, open } from "../servers/stores.ts";

const run = promisify(execFile);

const GUIDE = "docs/guides/bucket.md";

/** Returns the guide's first code block that contains all of `words`. */
function blockOf(...words: string[]): string {
  const found = fencesOf(GUIDE).find(({ text }) => words.every((word) => text.includes(word)));
  if (found === undefined) throw new Error(`${GUIDE} has no block with ${words.join(" and ")}`);
  return found.text;
}

async function runProbe(script: string, cwd: string, endpoint: string): Promise<void> {
  const PATH = `${resolve("dist/bin")}:${process.env["PATH"]}`;
  const env = { ...process.env, PATH, METAMASTER_BUCKET_ENDPOINT: endpoint };
  await run("sh", ["-ec", script], { cwd, env });
}

describeStore("minio", "the guide to S3, with versioning and Object Lock,", () => {
  const policy = JSON.parse(blockOf("Statement")) as { Statement: object[] };
  let server: StoreServer;
  let proxy: FaultProxy;

  beforeAll(async () => {
    server = await StoreServer.start("minio");
    proxy = await FaultProxy.start(server.port);
    await proxy.set({ kind: "objectLock" });
    const credentials = { accessKeyId: accessKey, secretAccessKey: secretKey };
    const { endpoint } = server;
    const client = new S3Client({
      endpoint,
      region: "us-east-1",
      forcePathStyle: true,
      credentials,
    });
    const Bucket = "my-bucket";
    await client.send(new CreateBucketCommand({ Bucket, ObjectLockEnabledForBucket: true }));
    const LifecycleConfiguration = JSON.parse(blockOf("Rules")) as { Rules: [] };
    await client.send(
      new PutBucketLifecycleConfigurationCommand({ Bucket, LifecycleConfiguration }),
    );
    client.destroy();
  });
  afterAll(async () => {
    await proxy?.stop();
    await server?.stop();
  });

  /** Limits this process to the guide's policy and further statements. */
  async function assumeRole(...more: object[]): Promise<void> {
    const Policy = JSON.stringify({ ...policy, Statement: [...policy.Statement, ...more] });
    const form = new URLSearchParams({ Action: "AssumeRole", Version: "2011-06-15", Policy });
    const signed = ["--aws-sigv4", "aws:amz:us-east-1:sts", "--user", `${accessKey}:${secretKey}`];
    const { stdout } = await run("curl", [
      ...signed,
      "--fail",
      "--data",
      form.toString(),
      server.endpoint,
    ]);
    const field = (name: string): string => new RegExp(`<${name}>([^<]+)`).exec(stdout)?.[1] ?? "";
    process.env["AWS_ACCESS_KEY_ID"] = field("AccessKeyId");
    process.env["AWS_SECRET_ACCESS_KEY"] = field("SecretAccessKey");
    process.env["AWS_SESSION_TOKEN"] = field("SessionToken");
  }

  const probe = (): Promise<void> =>
    runProbe(blockOf("metamaster probe", "s3://"), server.folder, proxy.endpoint);

  test("passes the probe and takes large objects, but only below its prefix", async () => {
    await assumeRole();
    await probe();
    const bucket = await open({ url: "s3://my-bucket", endpoint: proxy.endpoint });
    try {
      await bucket.put("meta/large", bytesSource(randomBytes(PART_BYTES + 1)), {});
      expect(await bucket.head("meta/large", {})).toBe(PART_BYTES + 1);
      const outside = bucket.putIfAbsent("other/small", randomBytes(1), {});
      await expect(outside).rejects.toMatchObject({ code: "BucketAccessDenied" });
    } finally {
      await bucket.close();
    }
  });

  // https://docs.aws.amazon.com/AmazonS3/latest/userguide/UsingServerSideEncryption.html
  test("names a policy that requires the header for server-side encryption", async () => {
    const Condition = { Null: { "s3:x-amz-server-side-encryption": "true" } };
    await assumeRole({
      Effect: "Deny",
      Action: "s3:PutObject",
      Resource: "arn:aws:s3:::*",
      Condition,
    });
    await expect(probe()).rejects.toThrow(/header\s+x-amz-server-side-encryption/);
  });
});

for (const [name, store, scheme] of [
  ["fake-gcs-server", "Google Cloud Storage", "gs://"],
  ["azurite", "Azure", "az://"],
] as const) {
  describeStore(name, `the guide to ${store}`, () => {
    test("passes the probe, with the emulator's URL and credentials", async () => {
      const server = await StoreServer.start(name);
      try {
        const { url } = await newBucket(server);
        const script = blockOf("metamaster probe", scheme)
          .replace(/\w+:\/\/[\w./-]+/, url)
          .replace(/^export .*/, "");
        await expect(runProbe(script, server.folder, server.endpoint)).resolves.toBeUndefined();
      } finally {
        await server.stop();
      }
    });
  });
}
