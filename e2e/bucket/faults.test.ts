import { createHash, randomBytes } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { afterAll, afterEach, beforeAll, expect, jest, test } from "@jest/globals";
import { MetaMasterError } from "../../sidecar/src/base/errors.ts";
import type { Bucket } from "../../sidecar/src/bucket/bucket.ts";
import { bytesSource } from "../../sidecar/src/bucket/byte-source.ts";
import type { BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { hedged } from "../../sidecar/src/bucket/hedged-bucket.ts";
import { probeBucket } from "../../sidecar/src/bucket/probe.ts";
import { retrying, type Retry } from "../../sidecar/src/bucket/retrying-bucket.ts";
import type { ServerName } from "../servers/catalog.ts";
import { describeStore, sampledStores } from "../servers/describe-store.ts";
import { FaultProxy } from "../servers/fault-proxy.ts";
import { StoreServer, secretKey } from "../servers/server.ts";
import { newBucket, open, bucketDeps, useTestCredentials } from "../servers/stores.ts";

// The servers may be slow on a busy machine.
jest.setTimeout(60_000);

const text = (value: string): Uint8Array => new TextEncoder().encode(value);

async function failure(promise: Promise<unknown>): Promise<MetaMasterError> {
  const thrown: unknown = await promise.then(
    (value) => `no error but ${String(value)}`,
    (error: unknown) => error,
  );
  if (!(thrown instanceof MetaMasterError)) {
    throw new Error(`Expected a MetaMasterError, got ${String(thrown)}`);
  }
  return thrown;
}

/** Everything that a log line may contain about an error. */
function textOf(error: MetaMasterError): string {
  const seen: unknown[] = [];
  for (let at: unknown = error; at instanceof Error; at = at.cause) {
    const fields = Object.getOwnPropertyNames(at).map((name) => [
      name,
      String(Reflect.get(at, name)),
    ]);
    seen.push(at.name, at.message, at.stack, fields);
  }
  return JSON.stringify([seen, error.details, error.hint]);
}

for (const name of sampledStores) testFaults(name);

function testFaults(name: ServerName): void {
  describeStore(name, `${name} behind a faulty network`, () => {
    let server: StoreServer;
    let proxy: FaultProxy;
    let config: BucketConfig;
    let direct: Bucket;
    let bucket: Bucket;
    const retries: Retry[] = [];
    let retryingBucket: Bucket;

    beforeAll(async () => {
      server = await StoreServer.start(name);
      proxy = await FaultProxy.start(server.port);
      config = await newBucket(server);
      direct = await open(config);
      bucket = await open({ ...config, endpoint: proxy.endpoint });
      retryingBucket = retrying(bucket, {
        ...bucketDeps,
        onRetry: (retry) => retries.push(retry),
      });
    }, 60_000);
    afterEach(async () => {
      await proxy.set({ kind: "none" });
      retries.length = 0;
      useTestCredentials();
    });
    afterAll(async () => {
      await Promise.all([direct?.close(), bucket?.close()]);
      await proxy?.stop();
      await server?.stop();
    });

    test("a create whose response is lost fails with a transient error, and its retry finds the object", async () => {
      await proxy.set({ kind: "dropAnswer" }, 1);
      const error = await failure(bucket.putIfAbsent("lost/1", text("mine"), {}));
      expect([error.code, error.kind]).toEqual(["BucketUnavailable", "transient"]);
      expect(Buffer.from((await direct.get("lost/1", { maxBytes: 9 })) ?? []).toString()).toBe(
        "mine",
      );
      expect(await bucket.putIfAbsent("lost/1", text("mine"), {})).toBe("exists");
      // The client does not retry by itself.
      expect(proxy.hits).toBe(1);
    });

    test.each([
      "",
      "<html><body>Maintenance</body></html>",
      "<Error><Code>InternalError</Code></Error>\n",
      '{"status":"maintenance"}',
    ])("status 200 with %j confirms no put, and is no empty listing", async (body) => {
      await bucket.putIfAbsent(`confirmed/${body.length}`, text("x"), {});
      await proxy.set({ kind: "answer", status: 200, body });
      const errors = [
        await failure(bucket.putIfAbsent("unconfirmed", text("x"), {})),
        await failure(bucket.putIfAbsent("unconfirmed", text("x"), {})),
        await failure(bucket.put("unconfirmed", bytesSource(text("x")), {})),
      ];
      expect(errors.map(({ kind }) => kind)).toEqual(["transient", "transient", "transient"]);
      await failure(bucket.list("confirmed/", {}));
    });

    test("retries succeed after lost responses and resets, and each is reported", async () => {
      await proxy.set({ kind: "dropAnswer" }, 2);
      expect(await retryingBucket.putIfAbsent("lost/2", text("mine"), {})).toBe("exists");
      expect(retries.map(({ attempt, error }) => [attempt, error.code])).toEqual([
        [1, "BucketUnavailable"],
        [2, "BucketUnavailable"],
      ]);
      await proxy.set({ kind: "reset" }, 3);
      expect(await retryingBucket.putIfAbsent("lost/3", text("mine"), {})).toBe("created");
      await proxy.set({ kind: "reset" }, 1);
      expect(await retryingBucket.get("lost/3", { maxBytes: 9 })).toHaveLength(4);
      expect(retries).toHaveLength(6);
    });

    test("every operation times out if the server does not respond, and no socket stays open", async () => {
      await proxy.set({ kind: "stall" });
      const limits = { deadlineMs: 300 };
      const errors = await Promise.all([
        failure(bucket.putIfAbsent("stall/1", text("x"), limits)),
        failure(bucket.put("stall/2", bytesSource(text("x")), limits)),
        failure(bucket.put("stall/3", bytesSource(randomBytes(9 << 20)), limits)),
        failure(bucket.get("stall/4", { ...limits, maxBytes: 9 })),
        failure(bucket.head("stall/5", limits)),
        failure(bucket.list("stall/", limits)),
        failure(bucket.delete("stall/6", limits)),
      ]);
      expect(new Set(errors.map(({ code, kind }) => `${code} ${kind}`))).toEqual(
        new Set(["BucketTimeout transient"]),
      );
      // The client closes the connections, not the server.
      while (proxy.open > 0) await sleep(10);
      await proxy.set({ kind: "none" });
      expect(await bucket.head("stall/7", { deadlineMs: 10_000 })).toBeUndefined();
    });

    test("a create succeeds soon after all connections have died without a word", async () => {
      const calls = Array.from({ length: 8 }, (_, i) => bucket.head(`silent/${i}`, {}));
      await Promise.all(calls);
      const repeats: string[] = [];
      const prompt = hedged(bucket, {
        clock: bucketDeps.clock,
        repeatMsMax: 1000,
        onRepeat: ({ operation }) => repeats.push(operation),
      });
      proxy.silence();
      expect(await prompt.putIfAbsent("silent/8", text("x"), { deadlineMs: 10_000 })).toBe(
        "created",
      );
      expect(repeats.length).toBeGreaterThan(0);
    });

    test("sixty aborted requests don't block later ones", async () => {
      await proxy.set({ kind: "stall" });
      const abort = new AbortController();
      const reason = new Error("enough");
      const calls = Array.from({ length: 60 }, (_, i) =>
        bucket.get(`aborted/${i}`, { signal: abort.signal, maxBytes: 9 }),
      );
      const settled = Promise.allSettled(calls);
      abort.abort(reason);
      for (const result of await settled) expect(result).toEqual({ status: "rejected", reason });
      while (proxy.open > 0) await sleep(10);
      await proxy.set({ kind: "none" });
      expect(await bucket.head("aborted/1", { deadlineMs: 10_000 })).toBeUndefined();
    });

    test("a slow response body is BucketSlowBody, an incomplete one BucketUnavailable", async () => {
      await direct.put("bodies/1", bytesSource(randomBytes(4 << 20)), {});
      await proxy.set({ kind: "slow", bytesPerSecond: 20_000 });
      // Enough for the first bytes on a busy machine, but not for 4 MiB at that rate.
      const slow = await failure(bucket.get("bodies/1", { maxBytes: 4 << 20, deadlineMs: 4000 }));
      expect([slow.code, slow.kind]).toEqual(["BucketSlowBody", "transient"]);
      await proxy.set({ kind: "cut", afterBytes: 1 << 20 }, 1);
      const cut = await failure(bucket.get("bodies/1", { maxBytes: 4 << 20 }));
      expect([cut.code, cut.kind]).toEqual(["BucketUnavailable", "transient"]);
      await proxy.set({ kind: "cut", afterBytes: 1 << 20 }, 2);
      expect(await retryingBucket.get("bodies/1", { maxBytes: 4 << 20 })).toHaveLength(4 << 20);
    });

    test("a large put survives a lost response between two parts", async () => {
      const bytes = randomBytes((20 << 20) + 5);
      let reads = 0;
      const source = {
        size: bytes.length,
        read: async (offset: number, length: number) => {
          if (reads++ === 1) await proxy.set({ kind: "dropAnswer" }, 1);
          return bytes.subarray(offset, offset + length);
        },
      };
      const partRetries: Retry[] = [];
      // Only the parts of S3 uploads go through the proxy. fake-gcs-server returns its own address
      // for the upload session.
      const through = await open({ ...config, endpoint: proxy.endpoint });
      await retrying(through, {
        ...bucketDeps,
        onRetry: (retry) => partRetries.push(retry),
      }).put("parts/1", source, {});
      const got = await direct.get("parts/1", { maxBytes: bytes.length });
      expect(Buffer.from(got ?? []).equals(bytes)).toBe(true);
      await through.close();
    }, 30_000);

    test.each([
      [500, "InternalError", "BucketUnavailable", "transient"],
      [503, "SlowDown", "BucketUnavailable", "transient"],
      [429, "TooManyRequests", "BucketUnavailable", "transient"],
      [409, "ConditionalRequestConflict", "BucketUnavailable", "transient"],
      [507, "XMinioStorageFull", "BucketFull", "transient"],
      [403, "AccessDenied", "BucketAccessDenied", "invalid"],
      [401, "Unauthorized", "BucketAccessDenied", "invalid"],
      [404, "NoSuchBucket", "BucketNotFound", "invalid"],
      [400, "InvalidArgument", "BucketRequestInvalid", "invalid"],
      [301, "PermanentRedirect", "BucketRequestInvalid", "invalid"],
    ])("HTTP status %i %s becomes %s (%s)", async (status, storeCode, code, kind) => {
      const message = "The specified bucket does not exist";
      const body =
        name === "fake-gcs-server"
          ? JSON.stringify({ error: { code: status, message, errors: [{ reason: storeCode }] } })
          : `<?xml version="1.0"?><Error><Code>${storeCode}</Code><Message>${message}</Message></Error>`;
      await proxy.set({ kind: "answer", status, body });
      const errors = [
        await failure(bucket.putIfAbsent("answers/1", text("x"), {})),
        await failure(bucket.get("answers/1", { maxBytes: 9 })),
        await failure(bucket.list("answers/", {})),
      ];
      expect(errors.map((error) => [error.code, error.kind])).toEqual(
        errors.map(() => [code, kind]),
      );
      for (const error of errors) {
        expect(error.message).toContain(String(status));
        expect(error.hint).toBeDefined();
      }
    });

    if (name === "minio" || name === "versitygw") {
      test("the store checks the body against the sha256 of the caller", async () => {
        const bytes = text("original");
        const sha256 = createHash("sha256").update(bytes).digest("hex");
        expect(await direct.putIfAbsent("sealed", bytes, { sha256 })).toBe("created");
        const error = await failure(direct.putIfAbsent("broken", text("damaged"), { sha256 }));
        expect(textOf(error)).toContain("SHA256");
        expect(await direct.head("broken", {})).toBeUndefined();
      });
    }

    test("every operation on a missing bucket is BucketNotFound", async () => {
      const wrong = await open({
        ...config,
        url: config.url.replace(/mm-[0-9a-f]+/, "mm-not-there"),
      });
      const errors = await Promise.all([
        failure(wrong.putIfAbsent("a", text("x"), {})),
        failure(wrong.put("a", bytesSource(text("x")), {})),
        failure(wrong.put("a", bytesSource(randomBytes(9 << 20)), {})),
        failure(wrong.get("a", { maxBytes: 9 })),
        failure(wrong.head("a", {})),
        failure(wrong.list("", {})),
      ]);
      expect(errors.map(({ code, kind }) => `${code} ${kind}`)).toEqual(
        errors.map(() => "BucketNotFound invalid"),
      );
      await wrong.close();
    });

    test("a closed port and an unknown host are transient errors with a hint", async () => {
      for (const [endpoint, hint] of [
        ["http://127.0.0.1:1", "endpoint"],
        ["http://store.invalid:9000", "DNS"],
      ] as const) {
        const unreachable = await open({ ...config, endpoint });
        const error = await failure(unreachable.head("a", {}));
        expect([error.code, error.kind]).toEqual(["BucketUnavailable", "transient"]);
        expect(error.hint).toContain(hint);
        await unreachable.close();
      }
    });

    test("HTTPS to an HTTP server is BucketTlsInvalid", async () => {
      const tls = await open({ ...config, endpoint: server.endpoint.replace("http:", "https:") });
      const error = await failure(tls.get("a", { maxBytes: 9 }));
      expect([error.code, error.kind]).toEqual(["BucketTlsInvalid", "invalid"]);
      await tls.close();
    });

    test("passes the conformance check, even if some responses are lost", async () => {
      const never = new AbortController().signal;
      expect((await probeBucket(direct, bucketDeps, never)).safe).toBe(true);
      await proxy.set({ kind: "dropAnswer" }, 5);
      expect((await probeBucket(bucket, bucketDeps, never)).safe).toBe(true);
      expect((await direct.list("probe/", {})).objects).toEqual([]);
    }, 60_000);

    if (name === "minio" || name === "versitygw") {
      test("wrong credentials are BucketAccessDenied, and no error contains a secret", async () => {
        for (const [id, secret] of [
          ["metamastertest", "an-invalid-secret"],
          ["unknownkey", secretKey],
        ] as const) {
          Object.assign(process.env, { AWS_ACCESS_KEY_ID: id, AWS_SECRET_ACCESS_KEY: secret });
          const wrong = await open(config);
          const errors = await Promise.all([
            failure(wrong.putIfAbsent("a", text("x"), {})),
            failure(wrong.get("a", { maxBytes: 9 })),
            failure(wrong.list("", {})),
            failure(wrong.head("a", {})),
          ]);
          for (const error of errors) {
            expect([error.code, error.kind]).toEqual(["BucketAccessDenied", "invalid"]);
            expect(error.hint).toContain("permission s3:");
            expect(textOf(error)).not.toContain(secret);
            expect(textOf(error)).not.toMatch(/Signature=|AWS4-HMAC/);
          }
          await wrong.close();
        }
      });

      test("missing credentials are BucketAccessDenied without a delay", async () => {
        delete process.env["AWS_ACCESS_KEY_ID"];
        delete process.env["AWS_SECRET_ACCESS_KEY"];
        const none = await open(config);
        const error = await failure(none.head("a", { deadlineMs: 10_000 }));
        expect([error.code, error.kind]).toEqual(["BucketAccessDenied", "invalid"]);
        await none.close();
      });
    }
  });
}
