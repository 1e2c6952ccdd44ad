import { expect, test } from "@jest/globals";
import { ManualClock } from "../../base/testing/test-clock.ts";
import { ProgressView } from "./progress-view.ts";

const MIB = 1024 ** 2;

function view(terminal: boolean): { clock: ManualClock; progress: ProgressView; lines: string[] } {
  const clock = new ManualClock();
  const lines: string[] = [];
  const line = (text: string): unknown => lines.push(text);
  const draw = (text: string): unknown => lines.push(text);
  return { clock, lines, progress: new ProgressView(clock, terminal ? { line, draw } : { line }) };
}

test("prints a line every few seconds with rate and time left, and one at the end", () => {
  const { clock, progress, lines } = view(false);
  progress.report("tables", 0, 100 * MIB);
  clock.advance(4000);
  progress.report("tables", 8 * MIB, 100 * MIB);
  expect(lines).toEqual([]);
  clock.advance(1000);
  progress.report("tables", 10 * MIB, 100 * MIB);
  progress.report("tables", 11 * MIB, 100 * MIB);
  expect(lines).toEqual(["tables: 10 MiB of 100 MiB, 2 MiB/s, 45 s left"]);
  clock.advance(1000);
  progress.report("tables", 100 * MIB, 100 * MIB);
  expect(lines.at(-1)).toBe("tables: 100 MiB of 100 MiB, 16.7 MiB/s, took 6.0 s");
  expect(lines).toHaveLength(2);
});

test("never shows a negative rate, and forgets a slow start", () => {
  const { clock, progress, lines } = view(false);
  progress.report("tables", 50 * MIB, 100 * MIB);
  clock.advance(5000);
  progress.report("tables", 20 * MIB, 100 * MIB);
  expect(lines).toEqual(["tables: 20 MiB of 100 MiB"]);
  clock.advance(5000);
  progress.report("tables", 30 * MIB, 100 * MIB);
  expect(lines.at(-1)).toBe("tables: 30 MiB of 100 MiB, 2 MiB/s, 35 s left");
  clock.advance(600_000);
  progress.report("tables", 30 * MIB, 100 * MIB);
  for (let done = 31; done <= 60; done++) {
    clock.advance(1000);
    progress.report("tables", done * MIB, 100 * MIB);
  }
  expect(lines.at(-1)).toBe("tables: 60 MiB of 100 MiB, 1 MiB/s, 40 s left");
});

test("prints nothing for a phase that ends at once", () => {
  for (const terminal of [true, false]) {
    const { progress, lines } = view(terminal);
    progress.report("tables", 1, 2);
    progress.report("tables", 2, 2);
    progress.report("log", 1, 1);
    progress.end();
    expect(lines).toEqual([]);
  }
});

test("a later phase of the same name has its own time", () => {
  const { clock, progress, lines } = view(false);
  progress.report("upload", 2, 2);
  clock.advance(60_000);
  progress.report("upload", 0, 3);
  progress.report("upload", 3, 3);
  expect(lines).toEqual([]);
});

test("redraws a bar on a terminal, and ends its line", () => {
  const { clock, progress, lines } = view(true);
  progress.report("upload", 0, 4 * MIB);
  clock.advance(1000);
  progress.report("upload", MIB, 4 * MIB);
  expect(lines).toEqual([
    "\u001b[2Kupload [======                  ]  25% 1 MiB of 4 MiB, 1 MiB/s, 3.0 s left\r",
  ]);
  clock.advance(50);
  progress.report("upload", 2 * MIB, 4 * MIB);
  expect(lines).toHaveLength(1);
  progress.report("upload", 4 * MIB, 4 * MIB);
  expect(lines.at(-1)).toMatch(/100% .* took 1\.1 s\n$/);
});

test("a new phase starts a new line; entries are counted instead of bytes", () => {
  const { clock, progress, lines } = view(true);
  progress.report("upload", 0, 4);
  clock.advance(200);
  progress.report("upload", 1, 4);
  progress.report("log", 0, 50_000);
  clock.advance(1000);
  progress.report("log", 10_000, 50_000);
  expect(lines.at(1)).toBe("\n");
  expect(lines.at(2)).toContain("10000 of 50000, 10000/s, 4.0 s left");
});
