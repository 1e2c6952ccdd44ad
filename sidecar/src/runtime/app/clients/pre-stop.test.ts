import { expect, test } from "@jest/globals";
import { MetaMasterError } from "../../../base/errors.ts";
import { SystemClock } from "../../../base/system/system-clock.ts";
import { silent } from "../../../base/testing/silent-logger.ts";
import { makePreStop } from "./pre-stop.ts";

const never = new AbortController().signal;

function preStop(options: {
  isListening?: boolean;
  refusals?: string[];
  untilTerminating: () => Promise<void>;
}) {
  const calls = { quiesce: 0, switchover: 0 };
  const proxy = { isListening: options.isListening ?? true };
  const clients = { begin: async () => void calls.quiesce++ };
  const { untilTerminating } = options;
  const errors = [...(options.refusals ?? [])].map(
    (refusals) => new MetaMasterError("SwitchoverRefused", "No.", { details: { refusals } }),
  );
  const switchover = async (): Promise<never> => {
    calls.switchover++;
    const error = errors.shift();
    proxy.isListening = error !== undefined;
    throw error ?? new MetaMasterError("MemberStopped", "It has handed over.");
  };
  const deps = {
    proxies: [proxy, proxy],
    clients,
    watch: { untilTerminating },
    member: { hasStandby: true, switchover },
    inputs: { isEmpty: options.refusals === undefined },
    clock: new SystemClock(),
    logger: silent,
  };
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
  expect(calls.quiesce).toBe(1);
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

test.each([
  [[], { switchover: 1, quiesce: 0 }],
  [["InputsOutdated", ""], { switchover: 3, quiesce: 0 }],
  [["DiskFull"], { switchover: 1, quiesce: 1 }],
])("with start inputs and the refusals %j, the hook makes the calls %j", async (refusals, made) => {
  const { call, calls } = preStop({ refusals, untilTerminating: async () => undefined });
  await call(never);
  expect(calls).toEqual(made);
});
