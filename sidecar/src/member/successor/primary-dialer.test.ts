import { expect, test } from "@jest/globals";
import { silent } from "../../base/testing/silent-logger.ts";
import { SystemRandom } from "../../base/system/system-random.ts";
import { World } from "../testing/member-world.ts";
import { PrimaryDialer, type DialTarget, type PrimaryDialerDeps } from "./primary-dialer.ts";
import type { SuccessorConfig } from "./successor-config.ts";

// The operator acts on this report, so it must begin soon and must not outlast the failure.
test.each([
  ["refused", 0],
  ["dropped", 60_000],
])("a standby whose connections are %s reports that, and keeps trying", async (_what, waitMs) => {
  const world = new World(15_000);
  const { clock } = world.machine("standby").start();
  let attempts = 0;
  const connect = async (_to: unknown, signal: AbortSignal): Promise<never> => {
    attempts++;
    await clock.sleep(waitMs, signal);
    throw new Error("refused");
  };
  const deps = { clock, logger: silent, random: new SystemRandom(), network: { connect } };
  const dialer = new PrimaryDialer(
    { detectionMs: 5000 } as SuccessorConfig,
    { to: {}, self: {} } as DialTarget,
    { ...deps, isReady: () => true, onForgotten: () => {} } as unknown as PrimaryDialerDeps,
  );
  await world.pass(9000);
  expect(dialer.problem).toBeUndefined();
  await world.pass(2000);
  expect(dialer.problem).toMatchObject({ reason: "PrimaryUnreachable", seconds: 11 });
  await world.pass(600_000);
  expect(attempts).toBeGreaterThanOrEqual(600_000 / (5000 + Math.min(waitMs, 20_000)));
  dialer.end();
  world.close();
});

test("a stored connection that is sealed before its first ping makes way for a new one", async () => {
  const world = new World(15_000);
  const { clock } = world.machine("standby").start();
  const deps = {
    clock,
    logger: silent,
    random: new SystemRandom(),
    network: { connect: () => Promise.reject(new Error("refused")) },
    isReady: () => true,
    isWithholding: () => false,
    onForgotten: () => {},
  };
  const dialer = new PrimaryDialer(
    { detectionMs: 5000 } as SuccessorConfig,
    { to: {}, self: {}, resumed: { connection: "stored", hello: {} } } as DialTarget,
    deps as unknown as PrimaryDialerDeps,
  );
  await world.pass(60_000);
  expect(dialer.current?.id).toBe("stored");

  dialer.current?.seal();
  await world.pass(1000);
  expect(dialer.current).toBeUndefined();
  dialer.end();
  world.close();
});
