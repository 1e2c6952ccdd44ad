import { execFileSync } from "node:child_process";
import { expect, test } from "@jest/globals";
import { testCluster } from "../testing/test-cluster.ts";
import { heapBytes } from "./heap-bytes.ts";

// `heapBytes` relies on how V8 stores values (docs/private-apis.md). These tests compare it with the
// real heap.

const COPIES = 50;

/** Returns the bytes that one parsed copy of `value` takes in the heap of a new Node.js. */
function measuredBytes(value: unknown): number {
  const program = `
    const text = require("node:fs").readFileSync(0, "utf8");
    gc();
    const before = process.memoryUsage().heapUsed;
    const kept = Array.from({ length: ${COPIES} }, () => JSON.parse(text));
    gc();
    String((process.memoryUsage().heapUsed - before) / kept.length);
  `;
  const options = { input: JSON.stringify(value), encoding: "utf8", env: {} } as const;
  return Number(execFileSync(process.execPath, ["--expose-gc", "-p", program], options));
}

function thousand<T>(make: (index: number) => T): T[] {
  return Array.from({ length: 1000 }, (_, index) => make(index));
}

test.each([
  ["resources", thousand(() => testCluster())],
  ["empty objects", thousand(() => ({}))],
  ["empty lists", thousand(() => [])],
  ["Latin-1 texts", thousand((index) => `${index}`.padEnd(100, "é"))],
  ["other texts", thousand((index) => `${index}`.padEnd(100, "日"))],
])("%s take at most a quarter more memory than estimated", (_, value) => {
  expect(measuredBytes(value)).toBeLessThan(1.25 * heapBytes(value));
});
