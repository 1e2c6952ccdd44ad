import { randomBytes } from "node:crypto";
import { CreateBucketCommand, S3Client } from "@aws-sdk/client-s3";
import { ContainerClient, StorageSharedKeyCredential } from "@azure/storage-blob";
import { SystemClock } from "../../sidecar/src/base/system/system-clock.ts";
import { SystemRandom } from "../../sidecar/src/base/system/system-random.ts";
import { azurePipeline } from "../../sidecar/src/bucket/azure/azure-pipeline.ts";
import type { Bucket } from "../../sidecar/src/bucket/bucket.ts";
import { openBucket, type BucketConfig, type OpenDeps } from "../../sidecar/src/bucket/open.ts";
import { accessKey, accountKey, secretKey, type StoreServer } from "./server.ts";

export const bucketDeps: OpenDeps = {
  clock: new SystemClock(),
  random: new SystemRandom(),
  onRetry: () => undefined,
  onRejected: () => undefined,
};

/** The clients of S3 and Azure read these variables. */
const credentialsEnv = {
  AWS_ACCESS_KEY_ID: accessKey,
  AWS_SECRET_ACCESS_KEY: secretKey,
  AWS_EC2_METADATA_DISABLED: "true",
  AZURE_STORAGE_KEY: accountKey,
} as const;

export function useTestCredentials(): void {
  Object.assign(process.env, credentialsEnv);
}

/** Creates a bucket and returns the configuration that opens a prefix in it. */
export async function newBucket(server: StoreServer): Promise<BucketConfig> {
  const name = `mm-${randomBytes(6).toString("hex")}`;
  const { endpoint } = server;
  if (server.name === "fake-gcs-server") {
    const answer = await fetch(`${endpoint}/storage/v1/b?project=test`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify({ name }),
    });
    if (!answer.ok) {
      throw new Error(
        `Could not create the bucket ${name}: ${answer.status} ${await answer.text()}`,
      );
    }
    return { url: `gs://${name}/some/prefix`, endpoint };
  }
  useTestCredentials();
  if (server.name === "azurite") {
    await azureContainer(endpoint, name).create();
    return { url: `az://${accessKey}.blob.core.windows.net/${name}/some/prefix`, endpoint };
  }
  const credentials = { accessKeyId: accessKey, secretAccessKey: secretKey };
  const client = new S3Client({ endpoint, region: "us-east-1", forcePathStyle: true, credentials });
  await client.send(new CreateBucketCommand({ Bucket: name }));
  client.destroy();
  return { url: `s3://${name}/some/prefix`, endpoint };
}

export function azureContainer(endpoint: string, name: string): ContainerClient {
  const key = new StorageSharedKeyCredential(accessKey, accountKey);
  return new ContainerClient(`${endpoint}/${accessKey}/${name}`, azurePipeline(key));
}

export async function open(config: BucketConfig): Promise<Bucket> {
  return openBucket(config, bucketDeps);
}
