import { expect, test } from "@jest/globals";
import { silent } from "../../base/testing/silent-logger.ts";
import { makePreStop } from "./pre-stop.ts";

const never = new AbortController().signal;

function preStop(options: { isListening?: boolean; untilTerminating: () => Promise<void> }) {
  const calls = { quiesce: 0 };
  const proxy = {
    isListening: options.isListening ?? true,
    quiesce: async () => void calls.quiesce++,
  };
  const { untilTerminating } = options;
  const deps = { proxies: [proxy, proxy], watch: { untilTerminating }, logger: silent };
  return { call: makePreStop(deps), calls };
}

test("once the pod is deleted, no proxy passes requests on", async () => {
  const { promise: terminating, resolve } = Promise.withResolvers<void>();
  const { call, calls } = preStop({ untilTerminating: () => terminating });
  const both = [call(never), call(never)];
  await Promise.resolve();
  expect(calls.quiesce).toBe(0);
  resolve();
  await Promise.all(both);
  // Once for each of the two proxies.
  expect(calls.quiesce).toBe(2);
});

test("no caller can silence the proxies of a running pod", async () => {
  const { call, calls } = preStop({
    untilTerminating: () => Promise.reject(new Error("too late")),
  });
  await expect(call(never)).rejects.toThrow("too late");
  expect(calls.quiesce).toBe(0);
});

test("a standby's master can be stopped at once", async () => {
  const { call, calls } = preStop({
    isListening: false,
    untilTerminating: () => Promise.reject(new Error("asked")),
  });
  await call(never);
  expect(calls.quiesce).toBe(0);
});
