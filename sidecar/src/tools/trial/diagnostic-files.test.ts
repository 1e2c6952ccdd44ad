import { expect, test } from "@jest/globals";
import { exclusionOf } from "./diagnostic-files.ts";

const LOG = "2026-05-04 12:00:00,123 INFO started\n";

test.each([
  ["run/master.pid", "4711\n", "run/master.pid"],
  ["master.pid", "a state\n", undefined],
  ["master.log", LOG, "master.log"],
  ["logs/master", LOG, "logs/master"],
  ["host.err", "2026-05-04 12:00:00 0 [Note] started\n", "*.err"],
  ["master.INFO", "I20260504 12:00:00.123456 7 main.cc:1] started\n", "master.INFO"],
  ["kv_2026-05-04.log", "[2026-05-04T12:00:00.123456+00:00][I][a.cc:1] up\n", "kv_20*.log"],
  ["20260504.log", LOG, "20260504.log"],
  ["journal.log", "2026-05-04 12:00:00 put a 1\n", undefined],
  ["journal.log", `${LOG}put a\nput b\n`, undefined],
  ["journal.log", `${LOG}\0`, undefined],
  ["ddl_recovery.log", "", undefined],
  ["events", LOG, undefined],
  ["*.log", LOG, undefined],
  ["{master,journal}.log", LOG, undefined],
])("%s with %j is excluded as %s", (path, start, glob) =>
  expect(exclusionOf(path, start, "host")?.glob).toBe(glob),
);
