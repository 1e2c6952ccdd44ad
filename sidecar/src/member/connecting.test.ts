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

/** Starts a member whose attempts to connect fail with `error` until the result is called. */
function startFailing(error: Error): () => void {
  a.connectError = error;
  a.start();
  return () => (a.connectError = undefined);
}

test("a member retries an unreachable bucket, and its status says why it waits", async () => {
  const repair = startFailing(new MetaMasterError("BucketUnavailable", "No answer."));
  await world.pass(30_000);
  expect(a.member.status).toMatchObject({
    role: { role: "Syncing" },
  });
  expect(a.member.problems).toMatchObject([
    { source: "Sync", message: expect.stringContaining("No answer.") },
  ]);
  await expect(a.member.barrier(a.stop.signal)).rejects.toMatchObject({ code: "NotPrimary" });
  repair();
  await world.until(() => a.role === "Primary");
  expect(a.problems).toBeUndefined();
});

test("a master of an earlier run is killed although the bucket is unreachable", async () => {
  startFailing(new MetaMasterError("BucketUnavailable", "No answer."));
  void a.master.start(1, Infinity);
  await world.pass(1000);
  expect(a.master.starts).toBe(1);
  expect(a.master.running).toBe(false);
});

test("an error that no retry can fix ends the member", async () => {
  const error = new MetaMasterError("BucketAccessDenied", "The key is wrong.");
  startFailing(error);
  await world.until(() => a.failure !== undefined);
  expect(a.failure).toBe(error);
});

test.each(["resume", "restart"])("a halt before the connection ends with a %s", async (how) => {
  const repair = startFailing(new MetaMasterError("ForeignCluster", "It holds another cluster."));
  await world.until(() => a.role === "Halted");
  repair();
  if (how === "resume") {
    a.member.resume("ForeignCluster");
  } else {
    a.crash();
    a.start();
  }
  await world.until(() => a.role === "Primary");
});

test("a member that starts while `cluster.json` is lost continues once it is back", async () => {
  const repair = startFailing(new MetaMasterError("ClusterMissing", "It is missing."));
  await world.until(() => a.role === "Halted");
  repair();
  await world.until(() => a.role === "Primary");
});

test("a stop ends a member that has not connected", async () => {
  startFailing(new MetaMasterError("BucketUnavailable", "No answer."));
  await world.pass(1000);
  a.stop.abort();
  await world.until(() => a.end !== undefined);
  expect(a.end).toEqual({ reason: "Stopped", masterExit: undefined, unshipped: false });
});
