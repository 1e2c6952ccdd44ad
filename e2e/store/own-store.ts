import { randomBytes } from "node:crypto";
import { mkdirSync, rmSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { parseBucketUrl } from "../../sidecar/src/bucket/bucket-url.ts";
import type { Bucket } from "../../sidecar/src/bucket/bucket.ts";
import { listPages } from "../../sidecar/src/bucket/list-pages.ts";
import type { BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { probeBucket } from "../../sidecar/src/bucket/probe.ts";
import { retrying } from "../../sidecar/src/bucket/retrying-bucket.ts";
import { bucketDeps, open } from "../servers/stores.ts";

const FIRST_ANSWER_MS = 15_000;
const PARALLEL_DELETES = 25;

export type StoreAddress = Pick<BucketConfig, "url" | "endpoint" | "region">;

/** With retries, as a member uses it. A cloud answers 409, 429 or 503 to requests that compete. */
export async function openRetrying(config: BucketConfig): Promise<Bucket> {
  return retrying(await open(config), bucketDeps);
}

/** A new prefix in a user's store. The tests get no address outside of it. */
export class TestPrefix {
  readonly #address: StoreAddress;

  private constructor(address: StoreAddress) {
    this.#address = address;
  }

  /** Writes no object. Throws the store's error for a wrong address or wrong credentials. */
  static async below(store: StoreAddress, signal: AbortSignal): Promise<TestPrefix> {
    const name = `metamaster-test-${randomBytes(8).toString("hex")}`;
    const bucket = await openRetrying({ ...store, prefix: name });
    try {
      const { objects } = await bucket.list("", { limit: 1, deadlineMs: FIRST_ANSWER_MS, signal });
      if (objects.length > 0) throw new Error(`${bucket.url} is new, but the store lists objects.`);
    } finally {
      await bucket.close();
    }
    return new TestPrefix(addressBelow(store, name));
  }

  get url(): string {
    return this.#address.url;
  }

  /** An empty part of this prefix. */
  part(name: string): StoreAddress {
    return addressBelow(this.#address, name);
  }

  /** The check that each member makes at its start. It names the guarantee that a store breaks. */
  async probe(signal: AbortSignal): Promise<void> {
    const bucket = await open(this.part("probe"));
    try {
      await probeBucket(bucket, bucketDeps, signal);
    } finally {
      await bucket.close();
    }
  }

  async remove(): Promise<void> {
    if (isFolder(this.url)) return rmSync(fileURLToPath(this.url), { recursive: true });
    const bucket = await openRetrying(this.#address);
    try {
      for await (const page of listPages(bucket, "", new AbortController().signal)) {
        const objects = page.values();
        const deleteEach = async (): Promise<void> => {
          for (const { key } of objects) await bucket.delete(key, {});
        };
        await Promise.all(Array.from({ length: PARALLEL_DELETES }, deleteEach));
      }
      const [left] = (await bucket.list("", { limit: 1 })).objects;
      if (left !== undefined) throw new Error(`The store still lists ${left.key}.`);
    } finally {
      await bucket.close();
    }
  }
}

const isFolder = (url: string): boolean => url.startsWith("file:");

function addressBelow(store: StoreAddress, name: string): StoreAddress {
  const { protocol, host, pathname } = parseBucketUrl(store.url);
  const url = `${protocol}//${host}${pathname.replace(/\/+$/, "")}/${name}`;
  if (isFolder(url)) mkdirSync(fileURLToPath(url));
  return { ...store, url };
}
