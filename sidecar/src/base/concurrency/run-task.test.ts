import { setImmediate } from "node:timers/promises";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { MetaMasterError } from "../errors.ts";
import type { Problems } from "../problems.ts";
import { silent } from "../testing/silent-logger.ts";
import { ManualClock } from "../testing/test-clock.ts";
import { testProblems } from "../testing/test-problems.ts";
import { runTask, type Task } from "./run-task.ts";

const full = new MetaMasterError("DiskFull", "No space is left.", { hint: "" });
let clock: ManualClock;
let problems: Problems;
let stop: AbortController;

beforeEach(() => {
  clock = new ManualClock();
  problems = testProblems();
  stop = new AbortController();
});
afterEach(() => stop.abort());

function start(task: Pick<Task, "work"> & Partial<Task>): Promise<void> {
  const deps = { clock, logger: silent, problems };
  return runTask({ source: "Disk", name: "save", pause: 1000, ...task }, deps, stop.signal);
}

/** The codes of the problems after each second. */
async function watch(seconds: number): Promise<string[]> {
  const seen: string[] = [];
  for (let second = 0; second < seconds; second++) {
    await setImmediate();
    seen.push(
      problems
        .list()
        .map(({ code }) => code)
        .join(),
    );
    clock.advance(1000);
  }
  return seen;
}

test.each([
  ["single failures", "x.x.xx.", "......."],
  ["failures that last", "xxxxx..", "..!!!.."],
  ["a second series", "xxx.xxx", "..!...!"],
])("%s", async (_name, outcomes, expected) => {
  let round = 0;
  void start({
    work: () => (outcomes[round++] === "x" ? Promise.reject(full) : Promise.resolve()),
  });
  expect((await watch(7)).map((code) => (code === "" ? "." : "!")).join("")).toBe(expected);
});

test("the problem says what fails, and ends with the task", async () => {
  const running = start({ work: () => Promise.reject(full) });
  await watch(3);
  expect(problems.list()).toMatchObject([
    { code: "DiskFull", message: "Can't save, retrying: No space is left." },
  ]);
  stop.abort();
  await running;
  expect(problems.list()).toEqual([]);
});

test.each<[string, Partial<Task>, string]>([
  ["hangs", { work: () => new Promise(() => undefined) }, "TaskStalled"],
  ["waits for an event", { work: () => new Promise(() => undefined), stalledMs: Infinity }, ""],
  ["pauses for long", { pause: 3_600_000 }, ""],
  [
    "is long and makes progress",
    {
      work: async ({ progressed }) => {
        for (; ; progressed()) await clock.sleep(4000, stop.signal);
      },
    },
    "",
  ],
])("a round that %s", async (_name, task, expected) => {
  void start({ work: async () => undefined, stalledMs: 5000, ...task });
  expect((await watch(20)).at(-1)).toBe(expected);
});

test("retries back off, and begin again after a success", async () => {
  const times: number[] = [];
  const work = async (): Promise<void> => {
    if (times.push(clock.monotonicMs() / 1000) !== 4) throw full;
  };
  void start({ work, pause: 5000, retry: { minMs: 1000, maxMs: 3000 } });
  await watch(13);
  expect(times).toEqual([0, 1, 3, 6, 11, 12]);
});

test("a task ends when it is done, and rejects with a fatal error", async () => {
  await start({ work: async () => "Done" });
  await expect(start({ work: () => Promise.reject(full), isFatal: () => true })).rejects.toBe(full);
});
