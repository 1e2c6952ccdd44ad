import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { SystemClock } from "../../base/system/system-clock.ts";
import { SystemRandom } from "../../base/system/system-random.ts";
import type { Bucket } from "../bucket.ts";
import { bytesSource } from "../byte-source.ts";
import { openBucket } from "../open.ts";

// No store that we can run issues tokens that expire, so this server answers as S3 does.

class SkippingClock extends SystemClock {
  skippedMs = 0;

  override monotonicMs(): number {
    return super.monotonicMs() + this.skippedMs;
  }
}

const REJECTIONS = { ExpiredToken: 400, InvalidToken: 400, InvalidAccessKeyId: 403 };
let folder: string;
let clock: SkippingClock;
let bucket: Bucket;
let valid: readonly string[];
let rejection: keyof typeof REJECTIONS;
let lastAccepted: string;
let warning: () => string | undefined;
let isEndless: boolean;

const server = createServer((request, response) => {
  const id = /Credential=(\w+)/.exec(request.headers.authorization ?? "")?.[1] ?? "";
  const sendForever = (): void =>
    void response.write(Buffer.alloc(1 << 16, 32), (error) => error ?? sendForever());
  request.resume().once("end", () => {
    if (isEndless) return sendForever();
    if (!valid.includes(id)) {
      return void response
        .writeHead(REJECTIONS[rejection])
        .end(`<Error><Code>${rejection}</Code></Error>`);
    }
    lastAccepted = id;
    response.writeHead(200, { etag: "1", "content-length": 0 }).end();
  });
});

beforeEach(async () => {
  folder = mkdtempSync(join(tmpdir(), "mm-rejected-"));
  clock = new SkippingClock();
  valid = ["first"];
  rejection = "InvalidAccessKeyId";
  isEndless = false;
  for (const name of Object.keys(process.env)) {
    if (name.startsWith("AWS_")) delete process.env[name];
  }
  process.env["AWS_SHARED_CREDENTIALS_FILE"] = join(folder, "shared");
  process.env["AWS_EC2_METADATA_DISABLED"] = "true";
  await once(server.listen(0, "127.0.0.1"), "listening");
});

afterEach(async () => {
  await bucket.close();
  server.closeAllConnections();
  server.close();
  rmSync(folder, { recursive: true });
});

function setKey(id: string): void {
  writeFileSync(join(folder, "AWS_ACCESS_KEY_ID"), id);
  writeFileSync(join(folder, "AWS_SECRET_ACCESS_KEY"), "secret");
  writeFileSync(
    join(folder, "shared"),
    `[default]\naws_access_key_id=${id}\naws_secret_access_key=secret\n`,
  );
  clock.skippedMs += 1000;
}

async function open(source: "the shared credentials file" | "a directory"): Promise<void> {
  setKey("first");
  bucket = await openBucket(
    {
      url: "s3://bucket",
      endpoint: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
      credentialsDirectory: source === "a directory" ? folder : undefined,
    },
    {
      clock,
      random: new SystemRandom(),
      onRetry: () => undefined,
      onRejected: () => undefined,
      onFiles: (files) => (warning = () => files.warning),
    },
  );
  await calls.putIfAbsent();
}

const calls = {
  putIfAbsent: () => bucket.putIfAbsent("a", new Uint8Array(1), {}),
  put: () => bucket.put("a", bytesSource(new Uint8Array(1)), {}),
  get: () => bucket.get("a", { maxBytes: 1 }),
  head: () => bucket.head("a", {}),
  delete: () => bucket.delete("a", {}),
};

const cells = (["the shared credentials file", "a directory"] as const).flatMap((source) =>
  (Object.keys(REJECTIONS) as (keyof typeof REJECTIONS)[]).map((code) => ({ source, code })),
);

test.each(cells)("$source is read again after $code", async ({ source, code }) => {
  await open(source);
  rejection = code;
  for (const [name, call] of Object.entries(calls)) {
    valid = [name];
    await expect(call()).rejects.toMatchObject({
      code: code === "ExpiredToken" ? "BucketCredentialsExpired" : "BucketAccessDenied",
      hint: expect.stringContaining("credentials"),
    });
    setKey(name);
    await call();
    expect(lastAccepted).toBe(name);
  }
});

test("new credentials that the store rejects don't replace those that it accepts", async () => {
  await open("a directory");
  setKey("second");
  await Promise.all(Object.values(calls).map((call) => call()));
  expect([lastAccepted, warning()]).toEqual(["first", expect.stringContaining("rejects the new")]);
  valid = ["first", "second"];
  await calls.head();
  expect(lastAccepted).toBe("first");
  clock.skippedMs += 60_000;
  await calls.head();
  expect([lastAccepted, warning()]).toEqual(["second", undefined]);
});

test("rejected credentials are tried again at once when the old ones are revoked", async () => {
  await open("a directory");
  setKey("second");
  await calls.head();
  valid = ["second"];
  await calls.head();
  expect([lastAccepted, warning()]).toEqual(["second", undefined]);
});

test("a listing without an end is not read into memory", async () => {
  await open("a directory");
  isEndless = true;
  await expect(bucket.list("", {})).rejects.toThrow(/The response has more than/);
});
