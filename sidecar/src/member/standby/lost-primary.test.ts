import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { World, type Machine } from "../testing/member-world.ts";

const never = new AbortController().signal;

let world: World;
let a: Machine;
let b: Machine;

beforeEach(async () => {
  world = new World(15_000);
  a = world.machine("a");
  b = world.machine("b");
  await world.startPair(a, b);
});

afterEach(() => world.close());

test("a row that only the tails have survives the primary", async () => {
  a.write("first");
  await world.until(() => world.rows.length === 1);
  world.log.cutOff.add("a");
  a.write("second");
  await world.settle(a.member.barrier(never));
  expect(world.rows).toEqual(["first"]);

  a.crash();
  await world.until(() => b.role === "Primary", 6000);
  expect(b.disk.rows).toEqual(["first", "second"]);
});

test("the successor polls the log as soon as its connection ends", async () => {
  const follower = b.follower!;
  const poll = follower.poll.bind(follower);
  let polls = 0;
  follower.poll = (signal) => poll(signal).finally(() => polls++);
  await world.until(() => polls === 1);
  await world.pass(20);

  a.crash();
  // A later poll could take so long, if it hangs once, that the delay looks like an outage.
  await world.until(() => polls === 2, 20);
});
