import { afterAll, beforeAll, expect, jest, test } from "@jest/globals";
import type { Bucket } from "../../sidecar/src/bucket/bucket.ts";
import { bucketContract } from "../../sidecar/src/bucket/testing/bucket-contract.ts";
import { logKey } from "../../sidecar/src/log/format/entry.ts";
import { describeStore } from "../servers/describe-store.ts";
import { DirectoryProxy } from "../servers/directory-proxy.ts";
import { StoreServer } from "../servers/server.ts";
import { open } from "../servers/stores.ts";

jest.setTimeout(60_000);

describeStore("minio", "a directory bucket", () => {
  let server: StoreServer;
  let proxy: DirectoryProxy;
  beforeAll(async () => {
    server = await StoreServer.start("minio");
    proxy = await DirectoryProxy.start(server);
  });
  afterAll(async () => {
    await proxy?.stop();
    await server?.stop();
  });

  const subject = async () => {
    const config = await proxy.newBucket(server);
    const [bucket, other] = [await open(config), await open(config)];
    const dispose = async (): Promise<void> => {
      await Promise.all([bucket.close(), other.close()]);
    };
    return { bucket, other, dispose };
  };
  bucketContract("a directory bucket", subject, { largeBytes: 20_000_001, manyObjects: 1_250 });

  test("the end of a long log is listed without its beginning", async () => {
    const { bucket, dispose }: { bucket: Bucket; dispose: () => Promise<void> } = await subject();
    const slots = [0, 7, 999, 1000, 1001, 2500, 123_456_789];
    for (const slot of slots) await bucket.putIfAbsent(logKey(slot), new Uint8Array(1), {});
    const keysAfter = async (slot: number, limit = 1000): Promise<readonly string[]> =>
      (await bucket.list("log/", { startAfter: logKey(slot), limit })).objects.map(
        ({ key }) => key,
      );
    const before = proxy.listings;
    expect(await keysAfter(1000)).toEqual(slots.slice(4).map(logKey));
    expect(await keysAfter(123_456_789)).toEqual([]);
    expect(await keysAfter(998, 2)).toEqual([999, 1000].map(logKey));
    // One listing of the folders each, and one for each folder that is read.
    expect(proxy.listings - before).toBe(3 + 3 + 1 + 2);
    await dispose();
  });
});
