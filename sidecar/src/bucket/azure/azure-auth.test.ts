import { setImmediate as settled } from "node:timers/promises";
import type { AccessToken } from "@azure/identity";
import { expect, test } from "@jest/globals";
import { ManualClock } from "../../base/testing/test-clock.ts";
import { cachedToken } from "./azure-auth.ts";

const MINUTE = 60_000;

test("a token is renewed before it expires, and outlasts an outage until then", async () => {
  const clock = new ManualClock();
  let requests = 0;
  let isDown = false;
  const getToken = async (): Promise<AccessToken> => {
    requests++;
    if (isDown) throw new Error("down");
    return { token: `t${requests}`, expiresOnTimestamp: clock.wallMs() + 60 * MINUTE };
  };
  const token = cachedToken(() => ({ getToken }), clock);
  const after = async (minutes: number): Promise<[string, number]> => {
    clock.advance(minutes * MINUTE);
    const got = await token();
    await settled();
    return [got, requests];
  };
  expect(await Promise.all([token(), token()])).toEqual(["t1", "t1"]);
  expect(await after(54)).toEqual(["t1", 1]);
  expect(await after(2)).toEqual(["t1", 2]);
  expect(await after(0)).toEqual(["t2", 2]);
  isDown = true;
  expect(await after(56)).toEqual(["t2", 3]);
  expect(await after(0)).toEqual(["t2", 3]);
  await expect(after(4)).rejects.toThrow("Entra ID: down");
  isDown = false;
  expect(await after(0)).toEqual(["t5", 5]);
});
