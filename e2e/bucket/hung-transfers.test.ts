import { randomBytes } from "node:crypto";
import { afterAll, beforeAll, expect, jest, test } from "@jest/globals";
import type { Timer } from "../../sidecar/src/base/clock.ts";
import { messageOf } from "../../sidecar/src/base/errors.ts";
import { SystemClock } from "../../sidecar/src/base/system/system-clock.ts";
import type { Bucket } from "../../sidecar/src/bucket/bucket.ts";
import { bytesSource } from "../../sidecar/src/bucket/byte-source.ts";
import { openBucket, type BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { retrying, type Retry } from "../../sidecar/src/bucket/retrying-bucket.ts";
import { describeStore } from "../servers/describe-store.ts";
import { FaultProxy, type Fault } from "../servers/fault-proxy.ts";
import { StoreServer } from "../servers/server.ts";
import { bucketDeps, newBucket, open } from "../servers/stores.ts";
import { ALL_TESTS } from "../tools/all-tests.ts";

// Every store x every transfer x where it hangs.

jest.setTimeout(120_000);

/** Only the checks of progress are faster. The deadlines stay, so a busy machine meets them. */
class FastChecks extends SystemClock {
  override after(ms: number, action: () => void): Timer {
    return super.after(ms === 500 ? 40 : ms, action);
  }
}

const MIB = 1 << 20;
const bytes = randomBytes(9 * MIB);
const table = bytes.subarray(0, 4 * MIB);
const uploads: Record<string, (bucket: Bucket, key: string) => Promise<Buffer>> = {
  "a log entry": async (bucket, key) => (await bucket.putIfAbsent(key, table, {}), table),
  "a table": async (bucket, key) => (await bucket.put(key, bytesSource(table), {}), table),
  "a table in parts": async (bucket, key) => (await bucket.put(key, bytesSource(bytes), {}), bytes),
};
const hangs: Record<string, Fault> = {
  "at its first byte": { kind: "freeze", afterBytes: 0 },
  "in the middle": { kind: "freeze", afterBytes: MIB / 2 },
  "before its answer": { kind: "stall" },
};

for (const name of [
  "versitygw",
  "fake-gcs-server",
  ...(ALL_TESTS ? ["azurite" as const] : []),
] as const) {
  describeStore(name, name, () => {
    let server: StoreServer;
    let config: BucketConfig;
    let direct: Bucket;
    let keys = 0;

    beforeAll(async () => {
      server = await StoreServer.start(name);
      config = await newBucket(server);
      direct = await open(config);
    });
    afterAll(async () => {
      await direct?.close();
      await server?.stop();
    });

    /** The errors of the attempts that were repeated. */
    async function errorsWith(
      fault: Fault,
      work: (bucket: Bucket) => Promise<void>,
    ): Promise<string> {
      const proxy = await FaultProxy.start(server.port);
      const errors: string[] = [];
      const onRetry = ({ error }: Retry): void => void errors.push(messageOf(error));
      const deps = { ...bucketDeps, clock: new FastChecks(), onRetry };
      const bucket = retrying(
        await openBucket({ ...config, endpoint: proxy.endpoint }, deps),
        deps,
      );
      try {
        await proxy.set(fault, 1);
        await work(bucket);
        return errors.join("\n");
      } finally {
        await proxy.stop();
        await bucket.close();
      }
    }

    const cells = Object.entries(uploads).flatMap(([what, upload]) =>
      Object.entries(hangs).map(([where, fault]) => ({ what, upload, where, fault })),
    );

    test.each(cells)(
      "$what that hangs $where is sent again before its deadline",
      async ({ upload, fault }) => {
        const key = `key-${++keys}`;
        const errors = await errorsWith(fault, async (bucket) => {
          const sent = await upload(bucket, key);
          expect(
            sent.equals((await direct.get(key, { maxBytes: bytes.length })) ?? new Uint8Array()),
          ).toBe(true);
        });
        expect(errors).not.toMatch(/no answer within/);
        expect(errors).toMatch(/no progress for/);
      },
    );

    test("a download that hangs in the middle is fetched again before its deadline", async () => {
      await direct.put("table", bytesSource(table), {});
      const errors = await errorsWith({ kind: "freeze", afterBytes: MIB }, async (bucket) => {
        expect(await bucket.get("table", { maxBytes: table.length })).toHaveLength(table.length);
      });
      expect(errors).toMatch(/bytes arrived within 3000 ms/);
    });
  });
}
