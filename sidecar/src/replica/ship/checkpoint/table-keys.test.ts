import { expect, test } from "@jest/globals";
import { sha256Hex } from "../../../base/sha256.ts";
import { SystemRandom } from "../../../base/system/system-random.ts";
import { isOurs } from "../../../log/own-objects.ts";
import { TableKeys } from "./table-keys.ts";

const sha256 = sha256Hex("12345");

test.each([
  ["a table", { folder: "db", file: "000012.sst", sha256 }],
  ["a base", { folder: "db_wal", file: "000004.log", sha256 }],
  ["an extra file", { folder: "_extra", file: "pin-12345", sha256 }],
  ["an extra file that is named after its content", { folder: "_extra", file: sha256, sha256 }],
])("the key of %s can't be computed from its content", (_what, file) => {
  const keys = new TableKeys(3, new SystemRandom());
  const key = keys.keyFor(file);
  expect(isOurs(key)).toBe(true);
  expect(key).not.toContain(sha256.slice(0, 16));
  expect(key).not.toContain("pin");
  expect(keys.keyFor(file)).toBe(key);
  keys.retire(key);
  const others = [
    key,
    keys.keyFor(file),
    keys.keyFor({ ...file, file: "000013.sst" }),
    keys.keyFor({ ...file, sha256: sha256Hex("12346") }),
    new TableKeys(3, new SystemRandom()).keyFor(file),
  ];
  expect(new Set(others.map((each) => each.slice(-64))).size).toBe(others.length);
});
