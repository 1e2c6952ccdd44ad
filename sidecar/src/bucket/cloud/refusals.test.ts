import { createServer } from "node:http";
import { afterEach, beforeEach, expect, jest, test } from "@jest/globals";
import { listenLocally } from "../../../../e2e/tools/local-server.ts";
import { codeOf, messageWithHint } from "../../base/errors.ts";
import { SystemClock } from "../../base/system/system-clock.ts";
import { SystemRandom } from "../../base/system/system-random.ts";
import { openBucket } from "../open.ts";
import { isAlibabaEndpoint } from "../s3/alibaba-oss.ts";

const URLS = {
  S3: "s3://bucket",
  Google: "gs://bucket",
  Azure: "az://account.blob.core.windows.net/container",
};

let endpoint: string;
let answer: { readonly status: number; readonly body: string };
const server = createServer((request, response) => {
  request.resume().once("end", () => response.writeHead(answer.status).end(answer.body));
});

beforeEach(async () => {
  endpoint = `http://${await listenLocally(server)}`;
  jest.replaceProperty(process, "env", {
    HOME: "/nonexistent",
    AWS_ACCESS_KEY_ID: "key",
    AWS_SECRET_ACCESS_KEY: "secret",
    AWS_EC2_METADATA_DISABLED: "true",
    AZURE_STORAGE_KEY: "a2V5",
    GOOGLE_CLOUD_PROJECT: "test",
    METADATA_SERVER_DETECTION: "none",
  });
});

afterEach(() => {
  jest.restoreAllMocks();
  server.closeAllConnections();
  server.close();
});

const xml = (code: string): string => `<Error><Code>${code}</Code><Message>no</Message></Error>`;
const json = (reason: string): string => JSON.stringify({ error: { errors: [{ reason }] } });
const page = (title: string): string =>
  `<html><head><title>${title}</title></head><body><hr></body></html>`;
const TOO_LARGE = /^BucketRequestTooLarge .*: Request Entity Too Large.*client_max_body_size/;

test.each<[keyof typeof URLS, status: number, body: string, outcome: RegExp]>([
  ["S3", 412, xml("PreconditionFailed"), /^exists$/],
  ["S3", 409, xml("FileAlreadyExists"), /^exists$/],
  ["S3", 409, xml("ConditionalRequestConflict"), /^BucketUnavailable/],
  ["S3", 400, xml("EntityTooLarge"), /^BucketRequestTooLarge/],
  ["S3", 413, page("Request Entity Too Large"), TOO_LARGE],
  ["S3", 502, page("Bad Gateway"), /^BucketUnavailable .*: Bad Gateway/],
  ["Google", 412, json("conditionNotMet"), /^exists$/],
  ["Google", 412, json("orgPolicyConstraintFailed"), /^BucketAccessDenied .*organization/],
  ["Google", 412, json("anotherReason"), /^BucketRequestInvalid .*anotherReason/],
  ["Google", 412, page("Precondition Failed"), /^BucketRequestInvalid/],
  ["Google", 413, page("Request Entity Too Large"), TOO_LARGE],
  ["Azure", 412, xml("ConditionNotMet"), /^exists$/],
  ["Azure", 409, xml("BlobAlreadyExists"), /^exists$/],
  ["Azure", 409, xml("ContainerBeingDeleted"), /^BucketUnavailable/],
  ["Azure", 413, page("Request Entity Too Large"), TOO_LARGE],
])("a create that %s answers with %i and %s gives %s", async (store, status, body, outcome) => {
  answer = { status, body };
  const bucket = await openBucket(
    { url: URLS[store], endpoint },
    {
      clock: new SystemClock(),
      random: new SystemRandom(),
      onRetry: () => undefined,
      onRejected: () => undefined,
    },
  );
  const found = await bucket
    .putIfAbsent("a", Buffer.from("x"), {})
    .catch((error: unknown) => `${codeOf(error)} ${messageWithHint(error)}`);
  await bucket.close();
  expect(found).toMatch(outcome);
});

test.each([
  ["https://s3.oss-cn-hangzhou.aliyuncs.com", true],
  ["https://oss-eu-central-1-internal.aliyuncs.com:443", true],
  ["https://aliyuncs.example.com", false],
  ["http://127.0.0.1:9000", false],
])("whether %s belongs to Alibaba OSS is %s", (given, expected) => {
  expect(isAlibabaEndpoint(given)).toBe(expected);
});
