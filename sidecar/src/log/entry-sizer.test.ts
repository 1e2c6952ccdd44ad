import { expect, test } from "@jest/globals";
import { EntrySizer } from "./entry-sizer.ts";
import { ENTRY_BODY_BYTES_MAX } from "./format/entry.ts";

const LEASE_MS = 15_000;

/** Puts full entries, and returns how long each took. */
function backlog(sizer: EntrySizer, puts: number, latencyMs: number, bytesPerMs: number): number[] {
  return Array.from({ length: puts }, () => {
    const ms = latencyMs + sizer.bodyBytes / bytesPerMs;
    sizer.putTook(sizer.bodyBytes, ms, true);
    return ms;
  });
}

test.each([20, 100])("two puts reach the largest size on a fast link with %i ms", (latencyMs) => {
  const sizer = new EntrySizer(LEASE_MS);
  backlog(sizer, 2, latencyMs, 50_000);
  expect(sizer.bodyBytes).toBe(ENTRY_BODY_BYTES_MAX);
});

test.each([120, 400, 1500])("no put takes a third of the lease at %i kB/s", (bytesPerMs) => {
  const times = backlog(new EntrySizer(LEASE_MS), 20, 50, bytesPerMs);
  expect(Math.max(...times)).toBeLessThan(LEASE_MS / 3);
  expect(times.at(-1)).toBeCloseTo(LEASE_MS / 16, -1);
});

test("the latency of a slow store doesn't keep entries small", () => {
  const sizer = new EntrySizer(LEASE_MS);
  backlog(sizer, 40, 1200, 50_000);
  expect(sizer.bodyBytes).toBe(ENTRY_BODY_BYTES_MAX);
});

test("a put that was given up only lowers the size, and a heartbeat doesn't change it", () => {
  const sizer = new EntrySizer(LEASE_MS);
  const first = sizer.bodyBytes;
  sizer.putTook(first, 1, false);
  sizer.putTook(0, 5000, false);
  sizer.putTook(0, 1, true);
  expect(sizer.bodyBytes).toBe(first);
  sizer.putTook(first, LEASE_MS / 2, false);
  expect(sizer.bodyBytes).toBeCloseTo(first / 8, -3);
});
