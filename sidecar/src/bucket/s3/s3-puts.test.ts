import { createHash } from "node:crypto";
import type { IncomingHttpHeaders } from "node:http";
import type { AddressInfo } from "node:net";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { http } from "../../base/system/node-http.ts";
import type { MultipartApi } from "../cloud/multipart-store.ts";
import { SystemClock } from "../../base/system/system-clock.ts";
import { openS3Sdk } from "./s3-sdk.ts";

interface Received {
  readonly path: string;
  readonly headers: IncomingHttpHeaders;
  readonly body: string;
  readonly clientPort: number | undefined;
}

const never = new AbortController().signal;
let received: Received[];
let accessKeyId: string;
/** The next answers; 200 without one, and none at all for 0. */
let statuses: number[];
let responseBody: string;
let storeAheadMs: number;
let api: MultipartApi;

const server = http.createServer((request, response) => {
  let body = "";
  request.on("data", (chunk: Buffer) => (body += chunk.toString()));
  request.on("end", () => {
    received.push({
      path: request.url ?? "",
      headers: request.headers,
      body,
      clientPort: request.socket.remotePort,
    });
    const status = statuses.shift() ?? 200;
    const date = new Date(new SystemClock().wallMs() + storeAheadMs).toUTCString();
    if (status !== 0) {
      response
        .writeHead(status, { date, etag: "1", "content-length": responseBody.length })
        .end(responseBody);
    }
  });
});

beforeEach(async () => {
  received = [];
  statuses = [];
  accessKeyId = "first";
  responseBody = "";
  storeAheadMs = 0;
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  api = await openS3Sdk({
    bucket: "bucket",
    region: "eu-north-1",
    endpoint: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    forcePathStyle: true,
    ca: undefined,
    maxSockets: 4,
    connectMs: 5000,
    credentials: async () => {
      return { accessKeyId, secretAccessKey: "secret" };
    },
  });
});

afterEach(async () => {
  api.close();
  server.closeAllConnections();
  await new Promise((resolve) => server.close(resolve));
});

function put(key: string, text: string, signal = never): Promise<void> {
  const body = Buffer.from(text);
  const sha256 = createHash("sha256").update(body).digest("hex");
  return api.putObject({ key, body, sha256, ifAbsent: true, signal });
}

test("a later put sends its own key, body, hash and credentials", async () => {
  await put("log/1", "one");
  accessKeyId = "second";
  await put("log/2", "three");
  await put("log/with space", "four");
  expect(received.map(({ path, body }) => [path.replace(/\?.*/, ""), body])).toEqual([
    ["/bucket/log/1", "one"],
    ["/bucket/log/2", "three"],
    ["/bucket/log/with%20space", "four"],
  ]);
  const [, second] = received.map(({ headers }) => headers);
  expect(second).toMatchObject({
    "if-none-match": "*",
    "content-length": "5",
    "x-amz-content-sha256": createHash("sha256").update("three").digest("hex"),
    authorization: expect.stringMatching(/Credential=second\/\d{8}\/eu-north-1\/s3\//),
  });
});

test("the store gets the caller's hash", async () => {
  const sha256 = "ab".repeat(32);
  for (const key of ["log/1", "log/2"]) {
    await api.putObject({ key, body: Buffer.from("one"), sha256, ifAbsent: true, signal: never });
  }
  expect(received.map(({ headers }) => headers["x-amz-content-sha256"])).toEqual([sha256, sha256]);
});

test("a put reports the store's refusal", async () => {
  await put("log/1", "one");
  for (const status of [412, 503, 403]) {
    statuses = [status];
    await expect(put("log/2", "two")).rejects.toMatchObject({
      $metadata: { httpStatusCode: status },
    });
    await put("log/3", "three");
  }
  expect(received).toHaveLength(7);
});

test("an error in a response with status 200 is an error", async () => {
  responseBody = "<Error><Code>InternalError</Code></Error>\n";
  await expect(put("log/1", "one")).rejects.toThrow("InternalError");
});

test("an upload in parts fails if an error follows status 200", async () => {
  responseBody = "<Error><Code>InternalError</Code></Error>\n";
  await expect(api.completeUpload({ key: "a", id: "1" }, ["1"], never)).rejects.toThrow("no ETag");
});

test("puts in a row use one connection, until the store refuses one", async () => {
  statuses = [200, 200, 200, 412];
  for (const slot of [1, 2, 3]) await put(`log/${slot}`, "one");
  await expect(put("log/3", "two")).rejects.toMatchObject({ $metadata: { httpStatusCode: 412 } });
  await put("log/4", "two");
  const ports = received.map(({ clientPort }) => clientPort);
  expect(ports.map((port) => port === ports[0])).toEqual([true, true, true, true, false]);
});

test("a refusal corrects the time with which later puts are signed", async () => {
  await put("log/1", "one");
  storeAheadMs = 3_600_000;
  statuses = [403];
  await expect(put("log/2", "two")).rejects.toMatchObject({ $metadata: { httpStatusCode: 403 } });
  for (const slot of [2, 3]) await put(`log/${slot}`, "two");
  const hoursAhead = received.map(({ headers }) => {
    const time = String(headers["x-amz-date"]).replace(/(....)(..)(..T..)(..)/, "$1-$2-$3:$4:");
    return Math.round(Math.abs(Date.parse(time) - new SystemClock().wallMs()) / storeAheadMs);
  });
  expect(hoursAhead).toEqual([0, 0, 1, 1]);
});
