import { createHash, createHmac } from "node:crypto";
import { expect, test } from "@jest/globals";
import { S3Sha256 } from "./s3-sha256.ts";

const allBytes = Uint8Array.from({ length: 256 }, (_, index) => index);

test.each([
  ["no secret", undefined],
  ["a text as the secret", "AWS4 \u00e4"],
  ["bytes as the secret", allBytes],
  ["a part of a buffer as the secret", allBytes.subarray(120, 152)],
])("with %s, the digest equals that of Node.js", async (_, secret) => {
  const ours = new S3Sha256(secret);
  const expected = secret === undefined ? createHash("sha256") : createHmac("sha256", secret);
  for (const data of ["\u00f6", allBytes.subarray(200)]) {
    ours.update(data);
    expected.update(data);
  }
  expect(await ours.digest()).toEqual(expected.digest());
});
