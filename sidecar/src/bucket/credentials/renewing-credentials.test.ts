import { expect, test } from "@jest/globals";
import { ManualClock } from "../../base/testing/test-clock.ts";
import { RenewingCredentials } from "./renewing-credentials.ts";

const settle = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));
const silence = (): Promise<never> => new Promise(() => undefined);
const lasting = <T>(credentials: T) => ({ credentials, expiresWallMs: undefined });

test("a request for credentials that is never answered is made again by a new client", async () => {
  const clock = new ManualClock();
  let clients = 0;
  const credentials = new RenewingCredentials(clock).from(async () =>
    ++clients === 1 ? await silence() : lasting(clients),
  );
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
  const credentials = new RenewingCredentials(clock).from(async () => {
    if (isDown) await silence();
    return lasting("key");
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

test("a rejection renews the credentials at most once a second, and keeps them if there are no others", async () => {
  const clock = new ManualClock();
  const renewing = new RenewingCredentials(clock);
  let file: string | undefined = "first";
  const credentials = renewing.from(async () =>
    lasting(file ?? (await Promise.reject(new Error("no file")))),
  );
  await credentials();
  clock.advance(1000);
  const afterRejection = async (): Promise<unknown[]> => [
    await renewing.reloadAfterRejection(renewing.current()),
    await credentials(),
  ];
  file = undefined;
  expect(await afterRejection()).toEqual([false, "first"]);
  file = "second";
  expect(await afterRejection()).toEqual([false, "first"]);
  clock.advance(1000);
  expect(await afterRejection()).toEqual([true, "second"]);
});

const HOUR_MS = 3_600_000;
const faults = { fails: () => Promise.reject(new Error("down")), "is silent": silence };

function tokenService() {
  const clock = new ManualClock();
  const renewing = new RenewingCredentials(clock);
  const service: { requests: number; fault?: () => Promise<never> } = { requests: 0 };
  const token = renewing.from(async () => {
    const credentials = ++service.requests;
    await service.fault?.();
    return { credentials, expiresWallMs: clock.wallMs() + HOUR_MS };
  });
  /** The clock stands still during a call, so one that waits for the service never ends. */
  const useFor = async (ms: number): Promise<number> => {
    for (let leftMs = ms; leftMs > 0; leftMs -= 2000) {
      await token();
      await settle();
      clock.advance(2000);
    }
    return await token();
  };
  return { clock, renewing, service, token, useFor };
}

test.each(Object.entries(faults))(
  "no call waits or fails while the token service %s",
  async (_, fault) => {
    const { renewing, service, useFor } = tokenService();
    expect(await useFor(HOUR_MS / 2 - 2000)).toBe(1);
    expect(service.requests).toBe(1);
    service.fault = fault;
    expect([await useFor(14_000), renewing.warning]).toEqual([1, undefined]);
    expect(await useFor(HOUR_MS / 2)).toBe(1);
    expect(renewing.warning).toContain("Can't renew");
    expect(service.requests).toBeLessThan(300);
    delete service.fault;
    expect([await useFor(24_000), renewing.warning]).toEqual([service.requests, undefined]);
  },
);

test("a token that has expired unused is renewed before the next call", async () => {
  const { clock, token } = tokenService();
  await token();
  clock.advance(HOUR_MS);
  expect(await Promise.all([token(), token()])).toEqual([2, 2]);
});

test("a new token that the store rejects doesn't replace a valid one", async () => {
  const { clock, renewing, service, token, useFor } = tokenService();
  await token();
  renewing.recordAccepted(renewing.current());
  clock.advance(HOUR_MS / 2);
  for (let times = 0; times < 3; times++) {
    expect(await useFor(2000)).toBe(times + 2);
    expect([await renewing.reloadAfterRejection(renewing.current()), await token()]).toEqual([
      true,
      1,
    ]);
    renewing.recordAccepted(renewing.current());
    clock.advance(10_000);
  }
  expect(renewing.warning).toContain("the store rejects the new ones");
  expect(await useFor(2000)).toBe(service.requests);
  renewing.recordAccepted(renewing.current());
  expect(renewing.warning).toBeUndefined();
});
