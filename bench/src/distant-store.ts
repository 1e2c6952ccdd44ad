import { mkdtempSync } from "node:fs";
import { join } from "node:path";
import type { BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { FaultProxy } from "../../e2e/servers/fault-proxy.ts";
import type { Row } from "./rows.ts";

/** How much longer a put takes than on this machine. S3 in the same region takes about as long. */
export const DISTANT_MS = 20;

/** Runs `work` with a bucket whose puts arrive `delayMs` later. */
export async function withLatePuts<T>(
  bucket: BucketConfig,
  delayMs: () => number,
  work: (bucket: BucketConfig) => Promise<T>,
): Promise<T> {
  const proxy = await FaultProxy.start(Number(new URL(bucket.endpoint ?? "").port));
  try {
    await proxy.set({ kind: "latePuts", delayMs });
    return await work({ ...bucket, endpoint: proxy.endpoint });
  } finally {
    await proxy.stop();
  }
}

/**
 * Measures with a store on this machine, and again with one that is as far away as S3. Goals apply
 * only to the second.
 */
export async function nearAndDistant(
  root: string,
  newBucket: () => Promise<BucketConfig>,
  measure: (root: string, bucket: BucketConfig) => Promise<Row[]>,
): Promise<Row[]> {
  const directory = (): string => mkdtempSync(join(root, "store-"));
  const near = await measure(directory(), await newBucket());
  const distant = await withLatePuts(
    await newBucket(),
    () => DISTANT_MS,
    (bucket) => measure(directory(), bucket),
  );
  return [
    ...near.map((row) => ({ ...row, bound: "-", holds: undefined })),
    ...distant.map((row) => ({ ...row, what: `${row.what}, puts take ${DISTANT_MS} ms longer` })),
  ];
}
