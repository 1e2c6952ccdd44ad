import { expect, test } from "@jest/globals";
import { MetaMasterError } from "../base/errors.ts";
import type { Logger } from "../base/logger.ts";
import { silent } from "../base/testing/silent-logger.ts";
import { hasManualWalFlush } from "./manual-wal-flush.ts";

const files: Readonly<Record<string, string>> = {
  // MyRocks sets it.
  "/sql/OPTIONS-000009": "[DBOptions]\n  manual_wal_flush=true\n",
  "/sql/OPTIONS-000007": "[DBOptions]\n",
  "/kv/OPTIONS-000009": "[DBOptions]\n  manual_wal_flush=false\n",
  "/kv/OPTIONS-000007": "[DBOptions]\n  manual_wal_flush=true\n",
};
const fs = {
  list: async (directory: string) => {
    if (directory === "/gone") throw new MetaMasterError("FileNotFound", "gone");
    return Object.keys(files)
      .filter((path) => path.startsWith(`${directory}/`))
      .map((path) => ({ name: path.slice(directory.length + 1), kind: "file" as const }));
  },
  readFile: async (path: string) => Buffer.from(files[path] ?? ""),
};

test("finds manual_wal_flush in the newest options of a database, and warns once", async () => {
  const warnings: unknown[] = [];
  const logger: Logger = { ...silent, warn: (fields) => void warnings.push(fields) };
  expect(await hasManualWalFlush(["/gone", "/kv", "/empty"], { fs, logger }, false)).toBe(false);
  expect(await hasManualWalFlush(["/gone", "/kv", "/sql"], { fs, logger }, false)).toBe(true);
  expect(await hasManualWalFlush(["/sql"], { fs, logger }, true)).toBe(true);
  expect(warnings).toEqual([{ path: "/sql/OPTIONS-000009" }]);
});
