import { once } from "node:events";
import { createServer, type Server } from "node:http";
import { ContainerSASPermissions, type ContainerClient } from "@azure/storage-blob";
import { afterAll, afterEach, beforeAll, beforeEach, expect, jest, test } from "@jest/globals";
import { isKind, MetaMasterError } from "../../sidecar/src/base/errors.ts";
import type { Bucket } from "../../sidecar/src/bucket/bucket.ts";
import { bytesSource } from "../../sidecar/src/bucket/byte-source.ts";
import type { BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { describeStore } from "../servers/describe-store.ts";
import { FaultProxy } from "../servers/fault-proxy.ts";
import { SecretFolder } from "../servers/secret-folder.ts";
import { accountKey, StoreServer } from "../servers/server.ts";
import { azureContainer, newBucket, open } from "../servers/stores.ts";
import { listenLocally } from "../tools/local-server.ts";

// What only Azure has. contract.test.ts and faults.test.ts have the rest.

jest.setTimeout(60_000);

const body = Buffer.from("x");
const endings: (() => unknown)[] = [];
let server: StoreServer;
let config: BucketConfig;
let container: ContainerClient;
let secret: SecretFolder;

async function errorOf(work: Promise<unknown>): Promise<MetaMasterError> {
  const error: unknown = await work.catch((thrown: unknown) => thrown);
  if (error instanceof MetaMasterError) return error;
  throw new Error(`Expected a MetaMasterError, got ${String(error)}`);
}

async function sas(permissions: string, validMs = 3_600_000): Promise<string> {
  const url = await container.generateSasUrl({
    permissions: ContainerSASPermissions.parse(permissions),
    expiresOn: new Date(Date.now() + validMs),
  });
  return new URL(url).search;
}

async function openAt(endpoint: string): Promise<Bucket> {
  const bucket = await open({ ...config, endpoint, credentialsDirectory: secret.path });
  endings.push(() => bucket.close());
  return bucket;
}

/** A bucket whose listings `answer` may change. A SAS stays valid if the query changes. */
async function listedBy(
  answer: (query: URLSearchParams, forward: () => Promise<string>) => Promise<string>,
): Promise<Bucket> {
  const proxy: Server = createServer((request, response) => {
    const url = new URL(request.url ?? "", server.endpoint);
    void answer(url.searchParams, async () => (await fetch(url)).text()).then((text) =>
      response.setHeader("content-type", "application/xml").end(text),
    );
  });
  endings.push(() => once(proxy.close(), "close"));
  secret.set({ AZURE_STORAGE_SAS_TOKEN: await sas("l") });
  return openAt(`http://${await listenLocally(proxy)}`);
}

describeStore("azurite", "Azure Blob Storage", () => {
  beforeAll(async () => {
    server = await StoreServer.start("azurite");
    config = await newBucket(server);
    container = azureContainer(server.endpoint, config.url.split("/")[3] ?? "");
    for (let slot = 0; slot < 10; slot++) {
      await container.uploadBlockBlob(`some/prefix/log/${slot}`, body, body.length);
    }
  });
  beforeEach(() => {
    secret = new SecretFolder();
    secret.set({ AZURE_STORAGE_KEY: accountKey });
  });
  afterEach(async () => {
    for (const end of endings.splice(0).toReversed()) await end();
    secret.remove();
  });
  afterAll(() => server?.stop());

  test.each<[string, () => Promise<Record<string, string>>, RegExp]>([
    ["no file", async () => ({}), /AZURE_STORAGE_SAS_TOKEN in \S+ is missing/],
    ["a wrong key", async () => ({ AZURE_STORAGE_KEY: "d3Jvbmc=" }), /403/],
    [
      "a connection string",
      async () => ({ AZURE_STORAGE_KEY: `AccountName=a;AccountKey=${accountKey}` }),
      /not an account key/,
    ],
    [
      "the URL of a SAS",
      async () => ({ AZURE_STORAGE_SAS_TOKEN: container.url + (await sas("rwdl")) }),
      /not a SAS/,
    ],
    [
      "a SAS that only reads",
      async () => ({ AZURE_STORAGE_SAS_TOKEN: await sas("rl") }),
      /permission Write in a SAS/,
    ],
    ["an expired SAS", async () => ({ AZURE_STORAGE_SAS_TOKEN: await sas("rwdl", -9000) }), /403/],
    [
      "a key and a SAS",
      async () => ({ AZURE_STORAGE_KEY: accountKey, AZURE_STORAGE_SAS_TOKEN: await sas("rwdl") }),
      /Remove one/,
    ],
  ])("with %s, the error hides the secret, and new files help", async (what, files, why) => {
    const bad = await files();
    const key = what.replaceAll(" ", "-");
    for (const good of [
      { AZURE_STORAGE_KEY: `${accountKey}\n` },
      { AZURE_STORAGE_SAS_TOKEN: await sas("rwdl") },
    ]) {
      secret.set(bad);
      const bucket = await openAt(server.endpoint);
      const { code, message, hint, details, cause } = await errorOf(
        bucket.putIfAbsent(key, body, {}),
      );
      const text = JSON.stringify([message, hint, details, String(cause)]);
      expect([code, text]).toEqual(["BucketAccessDenied", expect.stringMatching(why)]);
      expect(text).not.toMatch(/sig=|SharedKey|d3Jvbmc/);
      expect(text).not.toContain(accountKey);
      secret.set(good);
      expect(await bucket.putIfAbsent(key, body, {})).toBe("created");
      expect(await bucket.get(key, { maxBytes: 1 })).toEqual(new Uint8Array(body));
      await bucket.delete(key, {});
    }
  });

  test.each([
    [409, "BlobArchived", "", "ObjectArchived"],
    [409, "ContainerBeingDeleted", "", "BucketUnavailable"],
    [503, "ServerBusy", "", "BucketUnavailable"],
    [400, "Md5Mismatch", "", "BucketUnavailable"],
    [400, "InvalidBlockList", "", "BucketUnavailable"],
    [403, "AuthenticationFailed", "Request date header too old: 'Mon'", "BucketUnavailable"],
    [403, "AuthenticationFailed", "The MAC signature 'hidden' differs", "BucketAccessDenied"],
    [401, "InvalidAuthenticationInfo", "The token is expired.", "BucketCredentialsExpired"],
  ])("%i %s %j is %s after one request", async (status, storeCode, detail, code) => {
    const proxy = await FaultProxy.start(server.port);
    endings.push(() => proxy.stop());
    const text = `<Error><Code>${storeCode}</Code><Message>No.</Message><AuthenticationErrorDetail>${detail}</AuthenticationErrorDetail></Error>`;
    await proxy.set({ kind: "answer", status, body: text });
    const error = await errorOf((await openAt(proxy.endpoint)).putIfAbsent("a", body, {}));
    expect([error.code, proxy.hits]).toEqual([code, 1]);
    expect(error.message).not.toContain("hidden");
  });

  // The same table has other bytes each time it is encrypted.
  test("two uploads of one key never mix their blocks", async () => {
    const bucket = await openAt(server.endpoint);
    const versions = [1, 2].map((fill) => Buffer.alloc(9 << 20, fill));
    const puts = versions.map((bytes) => bucket.put("table", bytesSource(bytes), {}));
    for (const result of await Promise.allSettled(puts)) {
      expect(result.status === "fulfilled" || isKind(result.reason, "transient")).toBe(true);
    }
    const stored = (await bucket.get("table", { maxBytes: 9 << 20 })) ?? body;
    expect(versions.some((bytes) => bytes.equals(stored))).toBe(true);
  });

  test("a listing after a key doesn't fetch the keys before it", async () => {
    const pages: string[] = [];
    const bucket = await listedBy(async (_, forward) => {
      pages.push(await forward());
      return pages.at(-1) ?? "";
    });
    await bucket.list("log/", { startAfter: "log/7" });
    expect(pages.map((page) => page.match(/(?<=<Name>some\/prefix\/log\/)\d/g))).toEqual([
      ["7", "8", "9"],
    ]);
  });

  test.each<[string, Parameters<typeof listedBy>[0]]>([
    ["ignores startFrom", (query, forward) => (query.delete("startFrom"), forward())],
    ["returns short pages", (query, forward) => (query.set("maxresults", "1"), forward())],
    [
      "begins with an empty page",
      async (query, forward) =>
        query.has("marker")
          ? forward()
          : (await forward()).replace(
              /<Blobs>.*(?=<\/Enum)/s,
              "<Blobs/><NextMarker>a</NextMarker>",
            ),
    ],
  ])("a listing is complete if the store %s", async (_what, answer) => {
    const bucket = await listedBy(answer);
    const listed = async (startAfter: string): Promise<unknown> => {
      const { objects, more } = await bucket.list("log/", { startAfter, limit: 3 });
      return [objects.map(({ key }) => key), more];
    };
    expect(await listed("log/4")).toEqual([["log/5", "log/6", "log/7"], true]);
    expect(await listed("log/7")).toEqual([["log/8", "log/9"], false]);
  });

  test("an account that lists directories is refused", async () => {
    const bucket = await listedBy(async (_, forward) =>
      (await forward()).replace("<Properties>", "$&<ResourceType>directory</ResourceType>"),
    );
    const { code, hint } = await errorOf(bucket.list("", {}));
    expect([code, hint]).toEqual(["BucketRequestInvalid", expect.stringMatching(/hierarchical/)]);
  });

  test("an archived blob is listed as such", async () => {
    const { blockBlobClient } = await container.uploadBlockBlob("some/prefix/cold", body, 1);
    await blockBlobClient.setAccessTier("Archive");
    const bucket = await openAt(server.endpoint);
    expect((await bucket.list("cold", {})).objects).toMatchObject([{ isArchived: true }]);
    expect((await errorOf(bucket.get("cold", { maxBytes: 1 }))).code).toBe("ObjectArchived");
  });
});
