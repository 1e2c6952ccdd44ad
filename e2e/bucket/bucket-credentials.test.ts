import { createServer, request as httpRequest, type Server } from "node:http";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterEach, expect, jest, test } from "@jest/globals";
import { MetaMasterError } from "../../sidecar/src/base/errors.ts";
import type { Bucket } from "../../sidecar/src/bucket/bucket.ts";
import { type ServerName } from "../servers/catalog.ts";
import { describeStore } from "../servers/describe-store.ts";
import { SecretFolder } from "../servers/secret-folder.ts";
import { accessKey, secretKey, StoreServer } from "../servers/server.ts";
import { newBucket, open } from "../servers/stores.ts";
import { listenLocally } from "../tools/local-server.ts";

jest.setTimeout(60_000);

const text = (value: string): Uint8Array => new TextEncoder().encode(value);
const endings: (() => Promise<unknown>)[] = [];

afterEach(async () => {
  for (const end of endings.splice(0).toReversed()) await end();
});

function secretFolder(): SecretFolder {
  const folder = new SecretFolder();
  endings.push(async () => folder.remove());
  return folder;
}

async function errorOf(work: Promise<unknown>): Promise<MetaMasterError> {
  const error: unknown = await work.then(
    () => undefined,
    (thrown: unknown) => thrown,
  );
  if (error instanceof MetaMasterError) return error;
  throw new Error(`Expected a MetaMasterError, got ${String(error)}`);
}

const s3Stores: readonly ServerName[] = ["versitygw", "minio"];

async function openWith(name: ServerName, folder: SecretFolder): Promise<Bucket> {
  const server = await StoreServer.start(name);
  endings.push(() => server.stop());
  const bucket = await open({
    ...(await newBucket(server)),
    credentialsDirectory: folder.path,
  });
  endings.push(() => bucket.close());
  return bucket;
}

for (const name of s3Stores) {
  describeStore(name, `credentials of ${name} in a folder`, () => {
    test("take effect at the next request after a change", async () => {
      const folder = secretFolder();
      folder.setKeys(accessKey, "not the secret");
      const bucket = await openWith(name, folder);
      const error = await errorOf(bucket.putIfAbsent("a", text("1"), {}));
      expect([error.code, error.kind]).toEqual(["BucketAccessDenied", "invalid"]);
      expect(error.hint).toContain(folder.path);
      folder.setKeys(accessKey, secretKey);
      // The refusal makes the client read the files again.
      expect(await bucket.putIfAbsent("a", text("1"), {})).toBe("created");
      expect(await bucket.get("a", { maxBytes: 9 })).toEqual(Buffer.from("1"));
    });

    test("are named if a file is missing", async () => {
      const folder = secretFolder();
      folder.set({ AWS_ACCESS_KEY_ID: accessKey });
      const bucket = await openWith(name, folder);
      const error = await errorOf(bucket.head("a", {}));
      expect(error.code).toBe("BucketAccessDenied");
      expect(error.message).toContain(
        `The file AWS_SECRET_ACCESS_KEY in ${folder.path} is missing`,
      );
      folder.setKeys(accessKey, secretKey);
      expect(await bucket.head("a", {})).toBeUndefined();
    });
  });
}

describeStore("versitygw", "credentials from a server", () => {
  test("are requested again if the first request is never answered", async () => {
    const store = await StoreServer.start("versitygw");
    endings.push(() => store.stop());
    const config = await newBucket(store);
    let requests = 0;
    const url = await listen(
      createServer((incoming, answer) => {
        incoming.resume();
        if (++requests === 1) return;
        answer.setHeader("content-type", "application/json");
        answer.end(
          JSON.stringify({
            AccessKeyId: accessKey,
            SecretAccessKey: secretKey,
            Token: "",
            Expiration: new Date(Date.now() + 3_600_000).toISOString(),
          }),
        );
      }),
    );
    delete process.env["AWS_ACCESS_KEY_ID"];
    delete process.env["AWS_SECRET_ACCESS_KEY"];
    // EKS Pod Identity sets this variable.
    process.env["AWS_CONTAINER_CREDENTIALS_FULL_URI"] = url;
    endings.push(async () => delete process.env["AWS_CONTAINER_CREDENTIALS_FULL_URI"]);
    const bucket = await open(config);
    endings.push(() => bucket.close());
    expect(await bucket.putIfAbsent("a", text("1"), {})).toBe("created");
    expect(requests).toBe(2);
  });
});

/** A proxy that forwards requests with a valid token and refuses the others the way GCS does. */
async function startTokenCheck(
  store: StoreServer,
  isValid: (token: string) => boolean,
): Promise<string> {
  const server = createServer((incoming, answer) => {
    const token = /^Bearer (.+)$/.exec(incoming.headers.authorization ?? "")?.[1] ?? "";
    if (!isValid(token)) {
      incoming.resume();
      answer.writeHead(401, { "content-type": "application/json" });
      answer.end(
        JSON.stringify({
          error: { code: 401, message: "Invalid Credentials", errors: [{ reason: "authError" }] },
        }),
      );
      return;
    }
    const options = {
      host: store.host,
      port: store.port,
      path: incoming.url,
      method: incoming.method,
      headers: incoming.headers,
    };
    const outgoing = httpRequest(options, (response) => {
      answer.writeHead(response.statusCode ?? 500, response.headers);
      response.pipe(answer);
    });
    incoming.pipe(outgoing);
  });
  return await listen(server);
}

/** Exchanges the token of a workload for an access token, like Google's token service. */
async function startTokenService(): Promise<string> {
  return await listen(
    createServer((incoming, answer) => {
      const chunks: Buffer[] = [];
      incoming.on("data", (chunk: Buffer) => chunks.push(chunk));
      incoming.on("end", () => {
        const subject =
          new URLSearchParams(Buffer.concat(chunks).toString()).get("subject_token") ?? "";
        answer.writeHead(200, { "content-type": "application/json" });
        answer.end(
          JSON.stringify({
            access_token: `for-${subject}`,
            token_type: "Bearer",
            expires_in: 3600,
          }),
        );
      });
    }),
  );
}

async function listen(server: Server): Promise<string> {
  const address = await listenLocally(server);
  endings.push(async () => {
    server.closeAllConnections();
    server.close();
  });
  return `http://${address}`;
}

describeStore("fake-gcs-server", "fake-gcs-server with a token check", () => {
  test("a changed credentials.json is read as soon as the store refuses the old token", async () => {
    const store = await StoreServer.start("fake-gcs-server");
    endings.push(() => store.stop());
    let valid = "for-first";
    const endpoint = await startTokenCheck(store, (token) => token === valid);
    const tokenUrl = await startTokenService();
    const folder = secretFolder();
    const account = (subject: string): Readonly<Record<string, string>> => {
      const file = join(folder.path, `subject-${subject}`);
      writeFileSync(file, subject);
      const credentials = {
        type: "external_account",
        audience:
          "//iam.googleapis.com/projects/1/locations/global/workloadIdentityPools/p/providers/q",
        subject_token_type: "urn:ietf:params:oauth:token-type:jwt",
        token_url: tokenUrl,
        credential_source: { file },
      };
      return { "credentials.json": JSON.stringify(credentials) };
    };
    folder.set({ "credentials.json": "{" });
    const config = await newBucket(store);
    const bucket = await open({
      ...config,
      endpoint,
      authenticateCustomEndpoint: true,
      credentialsDirectory: folder.path,
    });
    endings.push(() => bucket.close());
    const broken = await errorOf(bucket.head("a", {}));
    expect([broken.code, broken.message]).toEqual([
      "BucketAccessDenied",
      expect.stringContaining("credentials.json is not valid JSON"),
    ]);
    folder.set(account("first"));
    expect(await bucket.putIfAbsent("a", text("1"), {})).toBe("created");
    valid = "for-second";
    const refused = await errorOf(bucket.head("a", {}));
    expect([refused.code, refused.hint]).toEqual([
      "BucketAccessDenied",
      expect.stringContaining(folder.path),
    ]);
    folder.set(account("second"));
    expect(await bucket.head("a", {})).toBe(1);
  });
});
