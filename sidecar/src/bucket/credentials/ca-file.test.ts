import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import type { Bucket } from "../bucket.ts";
import { selfSigned } from "../../base/self-signed.ts";
import { CaFile } from "./ca-file.ts";
import { withReload } from "./reload.ts";
import { ManualClock } from "../../base/testing/test-clock.ts";

let folder: string;
let path: string;
let clock: ManualClock;

const certificates = { one: (await selfSigned()).cert, two: (await selfSigned()).cert };
const pem = (name: "one" | "two"): string => certificates[name];

beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), "mm-ca-"));
  path = join(folder, "ca.crt");
  writeFileSync(path, pem("one"));
  clock = new ManualClock();
});

afterEach(() => rmSync(folder, { recursive: true, force: true }));

/** A store that only a client with the CA `needed` trusts. */
function store(heard: { pem: string }, needed: string): { bucket: Bucket; calls: () => number } {
  let calls = 0;
  const remove = async (): Promise<void> => {
    calls += 1;
    if (heard.pem !== needed) {
      throw new MetaMasterError("BucketTlsInvalid", "untrusted", { hint: "A hint." });
    }
  };
  // Only `delete` is called.
  // oxlint-disable-next-line typescript/no-unsafe-type-assertion
  return { bucket: { url: "s3://b/", delete: remove } as unknown as Bucket, calls: () => calls };
}

async function attached(ca: CaFile): Promise<{ pem: string }> {
  const heard = { pem: "" };
  ca.attach((text) => (heard.pem = text));
  expect(heard.pem).toBe(ca.pem);
  return heard;
}

test("reloads the CA at once when a certificate is rejected, and repeats the call", async () => {
  const ca = await CaFile.open(path, clock);
  const heard = await attached(ca);
  const { bucket, calls } = store(heard, pem("two"));
  writeFileSync(path, pem("two"));
  await withReload(ca, bucket).delete("key", {});
  expect([heard.pem, calls()]).toEqual([pem("two"), 2]);
});

test("names the file if the certificate is still rejected, and does not call again", async () => {
  const ca = await CaFile.open(path, clock);
  const heard = await attached(ca);
  const { bucket, calls } = store(heard, pem("two"));
  await expect(withReload(ca, bucket).delete("key", {})).rejects.toMatchObject({
    code: "BucketTlsInvalid",
    hint: expect.stringContaining(path),
  });
  expect(calls()).toBe(1);
});

test("stops trusting an old CA within ten seconds", async () => {
  const ca = await CaFile.open(path, clock);
  const heard = await attached(ca);
  const { bucket } = store(heard, pem("one"));
  const trusting = withReload(ca, bucket);
  writeFileSync(path, pem("two"));
  clock.advance(9_999);
  await trusting.delete("key", {});
  clock.advance(1);
  await expect(trusting.delete("key", {})).rejects.toMatchObject({ code: "BucketTlsInvalid" });
  expect(heard.pem).toBe(pem("two"));
});

test("keeps the old CA while the file is incomplete, missing or too large, and says why", async () => {
  const ca = await CaFile.open(path, clock);
  const heard = await attached(ca);
  for (const text of [
    "",
    "-----BEGIN CERTIFICATE-----\nhalf",
    `${pem("two")}${"x".repeat(1024 * 1024)}`,
  ]) {
    writeFileSync(path, text);
    expect(await ca.reloadAfterRejection(pem("one"))).toBe(false);
    expect(ca.warning).toContain(path);
  }
  rmSync(path);
  expect(await ca.reloadAfterRejection(pem("one"))).toBe(false);
  expect([heard.pem, ca.warning]).toEqual([pem("one"), expect.stringContaining("ENOENT")]);
  const { bucket } = store(heard, pem("two"));
  await expect(withReload(ca, bucket).delete("key", {})).rejects.toMatchObject({
    hint: expect.stringContaining("ENOENT"),
  });
});
