import { appendFileSync, mkdirSync, mkdtempSync, renameSync, rmSync, utimesSync } from "node:fs";
import { tmpdir } from "node:os";
import { afterEach, beforeEach, expect, jest, test } from "@jest/globals";
import { NodeFileSystem } from "../../../base/system/node-file-system.ts";
import { SystemClock } from "../../../base/system/system-clock.ts";
import type { InfoLogResult } from "../../../rocksdb/info-log.ts";
import { Listings } from "../../disk/files/listing.ts";
import { DatabaseActivity } from "./database-activity.ts";

let path: string;
let activity: DatabaseActivity;

beforeEach(() => {
  path = mkdtempSync(`${tmpdir()}/database-activity-`);
  const fs = new NodeFileSystem();
  const listings = new Listings(fs, new SystemClock());
  activity = new DatabaseActivity({
    fs,
    listings,
    databases: () => [{ location: { name: "db", path } }],
  });
});

afterEach(() => rmSync(path, { recursive: true }));

test("WALs and tables are measured, and no text log", async () => {
  const none = { wallMs: -Infinity, bytes: 0 };
  expect(await activity.writes()).toEqual([{ path, wals: none, tables: none }]);
  const tables = { "000004.sst": 3, "000005.blob": 4, "000007.sst": 2 };
  for (const [name, time] of Object.entries({ ...tables, "000006.log": 5, LOG: 9, "a.log": 9 })) {
    appendFileSync(`${path}/${name}`, "x");
    utimesSync(`${path}/${name}`, time, time);
  }
  expect(await activity.writes()).toEqual([
    { path, wals: { wallMs: 5000, bytes: 1 }, tables: { wallMs: 4000, bytes: 3 } },
  ]);
});

const cause = (text: string): string =>
  `2026/12/30-13:37:30.973513 7 [WARN] [db/error_handler.cc:398] Background IO error ${text}\n`;
const SET = "ErrorHandler: Set regular background error";
const line = (text: string): string => `2026/12/30-13:37:30.973514 7f3a ${text}\n`;
const info = (text: string): string => line(`[db/error_handler.cc:345] ${text}`);
const handled = (fields = ""): string => info(SET + fields);
const family = (name: string): string => info(`Created column family [${name}] (ID 1)`);
const VERSION = "RocksDB version: 10.6.2";
const STOPS = ", auto_recovery=0, stop=1";
const FULL = "IO error: No space left on device";

async function resultAfter(text: string, sinceWallMs = 0): Promise<InfoLogResult | undefined> {
  appendFileSync(`${path}/LOG`, text);
  const results = await activity.backgroundErrors(sinceWallMs, (error) => {
    throw error;
  });
  return results.get(path);
}

async function errorsAfter(text: string, sinceWallMs = 0): Promise<string[]> {
  const result = await resultAfter(text, sinceWallMs);
  return typeof result === "object" ? [result.cause] : [];
}

test.each([
  ["an I/O error", cause("EIO") + handled(STOPS), ["EIO"]],
  ["an error of an older version", cause("EIO") + handled(), ["EIO"]],
  ["an error whose cause is lost", handled(), [SET]],
  ["such an error after a full disk", cause(FULL) + handled() + handled(), [SET]],
  ["a full disk without a recovery", cause(FULL) + handled(STOPS), [FULL]],
  ["a full disk", cause(FULL) + handled(), []],
  ["a recovery that runs", handled(", auto_recovery=1, stop=1"), []],
  ["an error that stops no writes", handled(", auto_recovery=0, stop=0"), []],
  ["the master's own limit", cause("IO error: Max allowed space was reached") + handled(STOPS), []],
  ["a resumed database", handled() + info("Successfully resumed DB"), []],
  ["an earlier run in the same file", handled() + line(VERSION), []],
  ["a retryable error", cause("EIO") + info("ErrorHandler: Set background retryable IO error"), []],
  ["a column family that is named like an error", family(SET), []],
  ["a column family that is named like a start", handled() + family(VERSION), [SET]],
])("LOG with %s", async (_, text, errors) => {
  expect(await errorsAfter(text)).toEqual(errors);
  expect(await errorsAfter("more\n")).toEqual([]);
});

test("an error is found in pieces, after a rotation, and behind much text", async () => {
  expect(await activity.backgroundErrors(0, () => undefined)).toEqual(new Map());
  expect(await errorsAfter(cause("first") + handled().slice(0, 50))).toEqual([]);
  expect(await errorsAfter(handled().slice(50))).toEqual(["first"]);
  renameSync(`${path}/LOG`, `${path}/LOG.old.1`);
  expect(await errorsAfter(cause("second") + handled())).toEqual(["second"]);
  expect(await errorsAfter("text\n".repeat(300_000) + handled())).toEqual([SET]);
});

test("the LOG of an earlier run doesn't count", async () => {
  expect(await errorsAfter(handled(), Date.now() + 60_000)).toEqual([]);
});

test.each([
  ["a cause", cause("EIO") + handled(), { cause: "EIO", isFinal: true }],
  ["no recovery", handled(STOPS), { cause: SET + STOPS, isFinal: true }],
  ["a lost cause", handled(), { cause: SET, isFinal: false }],
  ["a recovery", info("Successfully resumed DB"), "Writable"],
  ["lines of the level INFO", family("a"), "NoError"],
  ["only headers and warnings", line("DB SUMMARY") + line("[WARN] [db/a.cc:1] Stall"), undefined],
])("the result for a LOG with %s", async (_, text, result) => {
  expect(await resultAfter(text)).toEqual(result);
});

test("a LOG that can't be read doesn't hide the error of another database", async () => {
  const paths = [`${path}/other`, path];
  mkdirSync(`${path}/other`);
  for (const each of paths) appendFileSync(`${each}/LOG`, handled());
  const fs = new NodeFileSystem();
  jest.spyOn(fs, "open").mockRejectedValueOnce(new Error("denied"));
  const databases = () => paths.map((each) => ({ location: { name: "db", path: each } }));
  activity = new DatabaseActivity({ fs, listings: new Listings(fs, new SystemClock()), databases });
  const errors: unknown[] = [];
  const results = await activity.backgroundErrors(0, (error) => void errors.push(error));
  expect([[...results.keys()], errors.length]).toEqual([[path], 1]);
});
