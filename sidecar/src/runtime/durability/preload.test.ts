import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { checkSyncLibrary, withSyncLibrary } from "./preload.ts";

let directory: string;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), "mm-preload-"));
});

afterEach(() => rmSync(directory, { recursive: true }));

test("the master gets the library in front of what the user preloads", () => {
  const paths = { library: "/lib/sync.so", socket: "/s" };
  expect(withSyncLibrary({ HOME: "/root" }, paths)).toEqual({
    HOME: "/root",
    LD_PRELOAD: "/lib/sync.so",
    METAMASTER_SYNC: "/s",
  });
  expect(withSyncLibrary({ LD_PRELOAD: "jemalloc.so" }, paths)["LD_PRELOAD"]).toBe(
    "/lib/sync.so:jemalloc.so",
  );
});

test("a missing library is reported with what to do", () => {
  expect(() => checkSyncLibrary(join(directory, "sync.so"))).toThrow(
    expect.objectContaining({ code: "NativeCodeMissing", hint: expect.stringContaining("gcc") }),
  );
  const spaced = join(directory, "a b.so");
  writeFileSync(spaced, "");
  expect(() => checkSyncLibrary(spaced)).toThrow(/a space/);
});
