import { expect, test } from "@jest/globals";
import { EntrySizer } from "./entry-sizer.ts";
import { ENTRY_BODY_BYTES_MAX } from "./format/entry.ts";

const LEASE_MS = 15_000;

/** Puts full entries, and returns how long each took. */
function backlog(sizer: EntrySizer, puts: number, latencyMs: number, bytesPerMs: number): number[] {
  return Array.from({ length: puts }, () => {
    const ms = latencyMs + sizer.bodyBytes / bytesPerMs;
    sizer.recordPutLatency(sizer.bodyBytes, ms, true);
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

test.each([1200, 3500])("a latency of %i ms doesn't keep entries small", (latencyMs) => {
  const sizer = new EntrySizer(LEASE_MS);
  backlog(sizer, 40, latencyMs, 50_000);
  expect(sizer.bodyBytes).toBe(ENTRY_BODY_BYTES_MAX);
});

test("one stall of a small put lowers the size by only one step", () => {
  const sizer = new EntrySizer(LEASE_MS);
  backlog(sizer, 2, 20, 50_000);
  sizer.recordPutLatency(20_000, 1100, true);
  expect(sizer.bodyBytes).toBe(ENTRY_BODY_BYTES_MAX / 8);
});

test("one stalled heartbeat doesn't allow longer puts", () => {
  const sizer = new EntrySizer(LEASE_MS);
  sizer.recordPutLatency(0, 50, true);
  sizer.recordPutLatency(0, 4000, true);
  expect(Math.max(...backlog(sizer, 10, 50, 1000))).toBeLessThan(LEASE_MS / 8);
});

test("a put that was given up only lowers the size, and a heartbeat doesn't change it", () => {
  const sizer = new EntrySizer(LEASE_MS);
  const first = sizer.bodyBytes;
  sizer.recordPutLatency(first, 1, false);
  sizer.recordPutLatency(0, 5000, false);
  sizer.recordPutLatency(0, 1, true);
  expect(sizer.bodyBytes).toBe(first);
  sizer.recordPutLatency(first, LEASE_MS / 2, false);
  expect(sizer.bodyBytes).toBeCloseTo(first / 8, -3);
});
