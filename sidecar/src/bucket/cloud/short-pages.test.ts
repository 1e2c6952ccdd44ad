import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { afterAll, beforeAll, describe, expect, test } from "@jest/globals";
import { SystemClock } from "../../base/system/system-clock.ts";
import { SystemRandom } from "../../base/system/system-random.ts";
import type { Bucket } from "../bucket.ts";
import { openBucket } from "../open.ts";

// Each store may end a page early, but no emulator does. See `max-keys`, `maxResults` and
// `maxresults` in:
// https://docs.aws.amazon.com/AmazonS3/latest/API/API_ListObjectsV2.html
// https://cloud.google.com/storage/docs/json_api/v1/objects/list
// https://learn.microsoft.com/rest/api/storageservices/list-blobs

interface Store {
  readonly url: string;
  readonly tokenName: string;
  readonly page: (keys: readonly string[], next: string | undefined) => string;
}

const stores: readonly Store[] = [
  {
    url: "s3://bucket/p",
    tokenName: "continuation-token",
    page: (keys, next) =>
      `<ListBucketResult><IsTruncated>${next !== undefined}</IsTruncated><NextContinuationToken>${next ?? ""}</NextContinuationToken>${keys.map((key) => `<Contents><Key>${key}</Key></Contents>`).join("")}</ListBucketResult>`,
  },
  {
    url: "gs://bucket/p",
    tokenName: "pageToken",
    page: (keys, nextPageToken) =>
      JSON.stringify({
        kind: "storage#objects",
        items: keys.map((name) => ({ name })),
        nextPageToken,
      }),
  },
  {
    url: "az://account.blob.core.windows.net/bucket/p",
    tokenName: "marker",
    page: (keys, next) =>
      `<EnumerationResults ContainerName="bucket"><Blobs>${keys.map((key) => `<Blob><Name>${key}</Name><Properties><Last-Modified>${new Date(0).toUTCString()}</Last-Modified></Properties></Blob>`).join("")}</Blobs><NextMarker>${next ?? ""}</NextMarker></EnumerationResults>`,
  },
];

/** Each letter is a key, and a bar ends a page. */
const layouts = ["||ab", "a||b", "ab||", "||", "a|bc|d"];
const cells = layouts.flatMap((layout) => [2, 1000].map((limit) => ({ layout, limit })));

describe.each(stores)("a listing of $url", ({ url, tokenName, page }) => {
  let answer: (index: number) => string;
  let bucket: Bucket;
  const server = createServer((request, response) => {
    const token = new URL(request.url ?? "", "http://store").searchParams.get(tokenName);
    response.setHeader("content-type", "application/xml").end(answer(Number(token)));
  });
  const credentials = {
    AWS_ACCESS_KEY_ID: "a",
    AWS_SECRET_ACCESS_KEY: "a",
    AZURE_STORAGE_KEY: "YQ==",
  };

  beforeAll(async () => {
    await once(server.listen(0, "127.0.0.1"), "listening");
    Object.assign(process.env, credentials);
    const endpoint = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
    const deps = { clock: new SystemClock(), random: new SystemRandom() };
    bucket = await openBucket({ url, endpoint }, { ...deps, onRetry() {}, onRejected() {} });
  });
  afterAll(async () => {
    for (const name of Object.keys(credentials)) delete process.env[name];
    await bucket.close();
    server.close().closeAllConnections();
  });

  test.each(cells)("finds up to $limit keys in the pages $layout", async ({ layout, limit }) => {
    const pages = layout.split("|").map((keys) => keys.split("").map((key) => `p/${key}`));
    answer = (index) =>
      page(pages[index] ?? [], index + 1 < pages.length ? `${index + 1}` : undefined);
    const all = layout.replaceAll("|", "");
    const { objects, more } = await bucket.list("", { limit });
    expect(objects.map(({ key }) => key).join("")).toBe(all.slice(0, limit));
    if (all.length !== limit) expect(more).toBe(all.length > limit);
  });

  test("fails if the token doesn't advance", async () => {
    answer = () => page([], "1");
    await expect(bucket.list("", {})).rejects.toMatchObject({ code: "BucketUnavailable" });
  });
});
