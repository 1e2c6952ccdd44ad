import { afterEach, beforeEach, expect, jest, test } from "@jest/globals";
import { LogElection } from "../election/log-election.ts";
import { World } from "../testing/member-world.ts";

const primary = { member: "a", nonce: "a#1" };
let world: World;

beforeEach(() => {
  world = new World();
  world.log.write("claim", primary, 1);
});
afterEach(() => {
  world.close();
  jest.restoreAllMocks();
});

/** A put takes as long as a get, so the next slot is never empty. */
async function writeBackToBack(ms: number): Promise<void> {
  const { log } = world;
  for (let ahead = 0; ahead < 20; ahead++) log.write("wal", primary, 1);
  for (let passed = 0; passed < ms; passed += log.latencyMs) {
    log.write("wal", primary, 1);
    await world.pass(log.latencyMs);
  }
}

test("a standby joins the election although the primary writes back to back", async () => {
  const joined = jest.spyOn(LogElection.prototype, "startStandby");
  const standby = world.machine("b").start();
  await world.until(() => standby.role === "Standby");
  await writeBackToBack(3000);
  expect(joined).toHaveBeenCalledTimes(1);
});

test("a promotion ends if the primary returns and writes back to back", async () => {
  const standby = world.machine("b").start();
  await world.until(() => standby.role === "Promoting");
  await writeBackToBack(3000);
  expect(standby.role).toBe("Standby");
});
