import { mkdtempSync, rmSync, utimesSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { expect, test } from "@jest/globals";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import { measureNewest } from "./newest-files.ts";

test("only files of the wanted types count, and no text log", async () => {
  const folder = mkdtempSync(`${tmpdir()}/newest-files-`);
  const seconds = {
    "000004.sst": 3,
    "000005.blob": 4,
    "000007.sst": 2,
    "000006.log": 5,
    LOG: 9,
    "master.log": 9,
  };
  try {
    const fs = new NodeFileSystem();
    expect(await measureNewest(fs, [folder], ["wal"])).toEqual({ wallMs: -Infinity, bytes: 0 });
    for (const [name, time] of Object.entries(seconds)) {
      writeFileSync(`${folder}/${name}`, "x");
      utimesSync(`${folder}/${name}`, time, time);
    }
    expect(await measureNewest(fs, [folder], ["table"])).toEqual({ wallMs: 3000, bytes: 2 });
    expect(await measureNewest(fs, [folder], ["table", "blob"])).toEqual({
      wallMs: 4000,
      bytes: 3,
    });
    expect(await measureNewest(fs, [folder], ["wal"])).toEqual({ wallMs: 5000, bytes: 1 });
  } finally {
    rmSync(folder, { recursive: true });
  }
});
