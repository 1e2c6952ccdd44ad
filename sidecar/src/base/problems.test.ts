import { beforeEach, expect, test } from "@jest/globals";
import { MetaMasterError } from "./errors.ts";
import { Problems } from "./problems.ts";
import { silent } from "./testing/silent-logger.ts";
import { ManualClock } from "./testing/test-clock.ts";

const full = new MetaMasterError("DiskFull", "No space is left.", { hint: "Free some." });
let clock: ManualClock;
let lines: string[];
let problems: Problems;

const sources = (): string[] => problems.list().map(({ source }) => source);
const record = (_fields: object, message: string): void => void lines.push(message);

beforeEach(() => {
  clock = new ManualClock();
  lines = [];
  problems = new Problems({
    clock,
    logger: { ...silent, info: record, warn: record, error: record },
  });
});

test("no problem hides another, and the order is fixed", () => {
  problems.set("Retention", new Error("Denied."));
  problems.set("Shipping", full, "Can't ship");
  problems.childUntil().set("Shipping", full);
  problems.watch("Disk", () => full);
  expect(sources()).toEqual(["Disk", "Shipping", "Shipping", "Retention"]);
  expect(problems.list().slice(1, 4)).toMatchObject([
    { severity: "Error", code: "DiskFull", message: "Can't ship: No space is left. Free some." },
    { message: "No space is left. Free some." },
    { severity: "Warning", code: "Unexpected", message: "Denied." },
  ]);
});

test("each change is logged once, and a problem keeps the time of its beginning", () => {
  const since = new Date(clock.wallMs()).toISOString();
  for (const error of [full, full, new Error("Slow."), new Error("Slow.")]) {
    problems.set("Disk", error);
    clock.advance(1000);
  }
  expect(problems.list()).toMatchObject([{ message: "Slow.", since }]);
  problems.clear("Disk", "Disk", "Master");
  expect(lines).toEqual([
    "No space is left. Free some.",
    "Slow.",
    "The problem has ended: Disk (Unexpected)",
  ]);
});

test("a message that differs at each retry is logged three times, and then once a minute", () => {
  for (let second = 0; second < 100; second++) {
    problems.set("Follow", full, `Slot ${second}`);
    clock.advance(1000);
  }
  problems.set("Follow", new Error("Another one."));
  expect(lines.map((line) => line.split(":")[0])).toEqual([
    "Slot 0",
    "Slot 1",
    "Slot 2",
    "Slot 62",
    "Another one.",
  ]);
});

test("a watched problem ends with its cause", () => {
  let error: Error | undefined = full;
  problems.watch("Disk", () => error);
  problems.update();
  error = undefined;
  expect([sources(), lines.length]).toEqual([[], 2]);
});

test("a part that has ended leaves no problem behind, and can add none", () => {
  const term = new AbortController();
  const ofTerm = problems.childUntil(term.signal);
  const ofShipper = ofTerm.childUntil();
  ofShipper.set("Shipping", full);
  ofTerm.watch("Log", () => full);
  expect(sources()).toEqual(["Log", "Shipping"]);
  term.abort();
  const count = lines.length;
  for (const late of [ofTerm, ofShipper, ofTerm.childUntil(), problems.childUntil(term.signal)]) {
    late.set("Checkpoint", full);
  }
  expect([sources(), lines.length]).toEqual([[], count]);
});
