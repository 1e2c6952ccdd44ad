import { expect, test } from "@jest/globals";
import { crc32c, maskCrc } from "./crc32c.ts";

test("matches the test vectors of RFC 3720 B.4 and of RocksDB's crc32c_test.cc", () => {
  expect(crc32c(new Uint8Array(32))).toBe(0x8a9136aa);
  expect(crc32c(new Uint8Array(32).fill(0xff))).toBe(0x62a8ab43);
  expect(crc32c(Uint8Array.from({ length: 32 }, (_, index) => index))).toBe(0x46dd794e);
  expect(crc32c(Buffer.from("123456789"))).toBe(0xe3069283);
  expect(maskCrc(0)).toBe(0xa282ead8);
});

test("a range, continued with the next one, has the checksum of both", () => {
  const bytes = Buffer.from("..123456789..");
  expect(crc32c(bytes, 6, 11, crc32c(bytes, 2, 6))).toBe(0xe3069283);
  expect(crc32c(bytes, 6, 6, 0xe3069283)).toBe(0xe3069283);
});
