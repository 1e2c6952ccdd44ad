import { once } from "node:events";
import { createServer, type Server } from "node:http";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { SystemClock } from "../../base/system/system-clock.ts";
import { SystemRandom } from "../../base/system/system-random.ts";
import type { Bucket } from "../bucket.ts";
import { bytesSource } from "../byte-source.ts";
import { openBucket } from "../open.ts";
import { CloudBucket } from "./cloud-bucket.ts";
import { multipartStore, type MultipartApi } from "./multipart-store.ts";
import { transferDefaults } from "../transfer.ts";

let server: Server;
let bucket: Bucket;

/** What the server answers to each request, and its code. */
let answer: (url: string) => string | undefined;

beforeEach(async () => {
  server = createServer((request, response) => {
    const code = answer(request.url ?? "");
    response.statusCode = 404;
    response.end(code === undefined ? "404 page not found" : `<Error><Code>${code}</Code></Error>`);
  }).listen(0, "127.0.0.1");
  await once(server, "listening");
  const address = server.address();
  const port = typeof address === "object" ? address?.port : undefined;
  Object.assign(process.env, { AWS_ACCESS_KEY_ID: "id", AWS_SECRET_ACCESS_KEY: "secret" });
  bucket = await openBucket(
    { url: "s3://bucket/prefix", endpoint: `http://127.0.0.1:${port}` },
    {
      clock: new SystemClock(),
      random: new SystemRandom(),
      onRetry: () => undefined,
      onRejected: () => undefined,
    },
  );
});
afterEach(async () => {
  await bucket.close();
  server.closeAllConnections();
  server.close();
});

test("a reverse proxy that answers 404 to everything does not look like an empty bucket", async () => {
  answer = () => undefined;
  const error = expect.objectContaining({ code: "BucketNotFound" });
  await expect(bucket.get("cluster.json", { maxBytes: 9 })).rejects.toEqual(error);
  await expect(bucket.head("cluster.json", {})).rejects.toEqual(error);
  await expect(bucket.delete("cluster.json", {})).rejects.toEqual(error);
});

test("a missing object costs one request", async () => {
  let requests = 0;
  answer = () => (requests++, "NoSuchKey");
  expect(await bucket.get("cluster.json", { maxBytes: 9 })).toBeUndefined();
  expect(requests).toBe(1);
});

// V8 would free them late, and the sidecar would need 40 MB more.
test("parts of an upload are freed at once, except those that a failed request may still read", async () => {
  const sent: (readonly [part: number, first: number | undefined])[] = [];
  const api: Partial<MultipartApi> = {
    createUpload: async () => "upload",
    uploadPart: async (_upload, part, body) => {
      sent.push([part, body[0]]);
      if (part === 2 && sent.filter(([other]) => other === 2).length === 1) {
        throw Object.assign(new Error("reset"), { code: "ECONNRESET" });
      }
      return "etag";
    },
    completeUpload: async () => undefined,
    close: () => undefined,
  };
  const partBytes = 100_000;
  const inParts = new CloudBucket(
    { ...transferDefaults, url: "s3://bucket/", prefix: "", partBytes, parallelParts: 1 },
    { clock: new SystemClock(), random: new SystemRandom(), onRetry: () => undefined },
    multipartStore(api as MultipartApi),
  );
  const buffers: Uint8Array[] = [];
  const read = async (offset: number, length: number, buffer?: Uint8Array): Promise<Uint8Array> => {
    const bytes = buffer?.subarray(0, length) ?? new Uint8Array(length);
    buffers.push(bytes);
    return bytes.fill(offset / partBytes + 1);
  };
  await inParts.put("tables/a", { size: 3 * partBytes, read }, {});
  expect(sent).toEqual([1, 2, 2, 3].map((part) => [part, part]));
  expect(buffers.map(({ length }) => length)).toEqual([0, partBytes, 0]);
});

test.each([
  { what: "a small put", bytes: 9, isUrgent: false },
  { what: "an urgent put", bytes: 300_000, isUrgent: true },
])("$what doesn't wait for the parts of a large one", async ({ bytes, isUrgent }) => {
  const sending = Promise.withResolvers<void>();
  const part = Promise.withResolvers<string>();
  const api: Partial<MultipartApi> = {
    createUpload: async () => "upload",
    uploadPart: () => (sending.resolve(), part.promise),
    completeUpload: async () => undefined,
    putObject: async () => undefined,
  };
  const inParts = new CloudBucket(
    { ...transferDefaults, url: "s3://bucket/", prefix: "", partBytes: 400_000, parallelParts: 1 },
    { clock: new SystemClock(), random: new SystemRandom(), onRetry: () => undefined },
    multipartStore(api as MultipartApi),
  );
  const large = inParts.put("tables/a", bytesSource(new Uint8Array(800_000)), {});
  await sending.promise;
  const small = inParts.put("members/a", bytesSource(new Uint8Array(bytes)), {
    deadlineMs: 2000,
    isUrgent,
  });
  await expect(small).resolves.toBeUndefined();
  part.resolve("etag");
  await large;
});

test("an object that is likely to be missing costs one request, and a missing bucket is noticed", async () => {
  let requests = 0;
  answer = () => {
    requests++;
    return "NoSuchKey";
  };
  const call = { isLikelyMissing: true };
  expect([await bucket.head("log/7", call), requests]).toEqual([undefined, 1]);

  answer = () => "NoSuchBucket";
  await expect(bucket.head("log/7", call)).rejects.toMatchObject({ code: "BucketNotFound" });
});
