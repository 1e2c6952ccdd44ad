import { expect, test } from "@jest/globals";
import { ManualClock } from "../../base/testing/test-clock.ts";
import { RenewingCredentials } from "./renewing-credentials.ts";

const settle = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

test("a request for credentials that is never answered is made again by a new client", async () => {
  const clock = new ManualClock();
  let clients = 0;
  const credentials = new RenewingCredentials(clock).from(() => {
    const client = ++clients;
    return async () => (client === 1 ? await new Promise<never>(() => undefined) : client);
  });
  const calls = Promise.all([credentials(), credentials(), credentials()]);
  await settle();
  clock.advance(2000);
  expect(await calls).toEqual([2, 2, 2]);
  expect(await credentials()).toBe(2);
  expect(clock.sleeping).toBe(0);
});

test("a call ends if no client gets credentials, and the next one tries again", async () => {
  const clock = new ManualClock();
  let isDown = true;
  const credentials = new RenewingCredentials(clock).from(() => async () => {
    if (isDown) await new Promise<never>(() => undefined);
    return "key";
  });
  const failed = expect(credentials()).rejects.toMatchObject({
    code: "DeadlineExceeded",
    kind: "transient",
  });
  for (let second = 0; second < 10; second++) {
    await settle();
    clock.advance(1000);
  }
  await failed;
  isDown = false;
  const call = credentials();
  await settle();
  clock.advance(2000);
  expect(await call).toBe("key");
});

test("a rejection replaces the client at most once a second, and only by one that has credentials", async () => {
  const clock = new ManualClock();
  const renewing = new RenewingCredentials(clock);
  let file: string | undefined = "first";
  const credentials = renewing.from(() => {
    const found = file;
    return async () => found ?? (await Promise.reject(new Error("no file")));
  });
  const afterRejection = async (): Promise<unknown[]> => [
    await renewing.rejected(renewing.current()),
    await credentials(),
  ];
  file = undefined;
  expect(await afterRejection()).toEqual([false, "first"]);
  file = "second";
  expect(await afterRejection()).toEqual([false, "first"]);
  clock.advance(1000);
  expect(await afterRejection()).toEqual([true, "second"]);
});
