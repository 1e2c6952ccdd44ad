import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { MetaMasterError } from "../base/errors.ts";
import { World, type Machine } from "./testing/member-world.ts";

let world: World;
let a: Machine;

beforeEach(() => {
  world = new World();
  a = world.machine("a");
});

afterEach(() => world.close());

test("while a task has a problem no barrier succeeds, and the status names it", async () => {
  const task = {
    run: (signal: AbortSignal) => a.clock.sleep(1e9, signal),
    problem: new Error("An object is lost.") as Error | undefined,
  };
  a.tasks = [task];
  a.start();
  await world.until(() => a.role === "Primary");
  await expect(world.settle(a.member.barrier(a.stop.signal))).rejects.toMatchObject({
    code: "BarrierFailed",
  });
  expect(a.member.problems).toMatchObject([
    { source: "Shipping", message: expect.stringMatching(/^An object is lost\./) },
  ]);
  task.problem = undefined;
  await world.settle(a.member.barrier(a.stop.signal));
});

test.each([new MetaMasterError("ClusterDeleted", "It is gone."), new TypeError("a defect")])(
  "a task that fails ends the term: %s",
  async (error) => {
    const run = async (signal: AbortSignal): Promise<void> => {
      await a.clock.sleep(5000, signal);
      throw error;
    };
    a.tasks = [{ run }];
    a.start();
    await world.until(() => a.role === "Primary");
    await world.until(() => a.roles.includes("Fencing"), 6000);
  },
);
