import { beforeEach, expect, jest, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import { standardError } from "../../base/output.ts";
import { createLogger, logOnce } from "./pino-logger.ts";
import type { Logger } from "../../base/logger.ts";
import { Problems } from "../../base/problems.ts";
import { silent } from "../../base/testing/silent-logger.ts";
import { ManualClock } from "../../base/testing/test-clock.ts";

const SECONDS = 1000;
const err = new MetaMasterError("DiskFull", "No space is left.");
const denied = new MetaMasterError("BucketAccessDenied", "403");
const damage = new MetaMasterError("TableMissing", "A table is missing.");
let clock: ManualClock;
let lines: number;
let logger: Logger;
let problems: Problems;
const count = (): void => void lines++;

beforeEach(() => {
  clock = new ManualClock();
  lines = 0;
  logger = logOnce({ ...silent, warn: count, error: count }, clock);
  problems = new Problems({ clock, logger });
});

test.each<[string, number, (n: number) => void]>([
  ["the same warning", 1, () => logger.warn({ err }, "Can't read")],
  ["two status codes in turns", 2, (n) => logger.warn({ err }, n % 2 ? "403" : "503")],
  ["a problem at another slot", 19, (n) => problems.set("Log", denied, `Slot ${n}`)],
  ["a problem with two causes in turns", 2, (n) => problems.set("Log", n % 2 ? err : denied)],
  ["a problem of a new task", 1, () => problems.childUntil().set("Log", err)],
  ["one of two members", 2, (n) => logger.warn({ err, to: `m${n % 2}` }, "Can't switch over")],
  ["an event", SECONDS, () => logger.warn({}, "Restarting the master")],
  ["an error", SECONDS, () => logger.error({ err }, "Stepping down")],
  ["damage", SECONDS, (n) => logger.warn({ err: damage }, `Table ${n}`)],
])("%s, each second, makes %d lines", (_name, expected, fail) => {
  for (let second = 0; second < SECONDS; second++) {
    fail(second);
    clock.advance(1000);
  }
  expect(lines).toBe(expected);
});

test.each<[string, number, () => unknown]>([
  ["its end", 2, () => problems.clear("Log")],
  ["a new role", 2, () => logger.info({ role: "Standby" }, "")],
  ["five quiet minutes", 2, () => clock.advance(300_000)],
  ["the end of another problem", 1, () => logger.info({ source: "Disk" }, "")],
])("a problem before and after %s makes %d lines", (_name, expected, between) => {
  problems.set("Log", err, "Slot 1");
  between();
  problems.childUntil().set("Log", err, "Slot 1");
  expect(lines).toBe(expected);
});

test("a member's logger shows the repeats at the level Debug", async () => {
  const own = await createLogger({ level: "Debug", format: "Json", member: "a" }, false, clock);
  using write = jest.spyOn(standardError, "write").mockReturnValue();
  for (const slot of [1, 1]) own.warn({ err }, `Slot ${slot}`);
  const written = write.mock.calls.map(([line]): unknown => JSON.parse(String(line)));
  expect(written).toMatchObject([{ level: "warn" }, { level: "debug" }]);
});
