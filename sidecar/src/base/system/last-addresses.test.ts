import { setImmediate as settle } from "node:timers/promises";
import { expect, test } from "@jest/globals";
import { silent } from "../testing/silent-logger.ts";
import { ManualClock } from "../testing/test-clock.ts";
import { withLastAddresses } from "./last-addresses.ts";

const faults = [
  { code: "EAI_AGAIN", afterMs: 1 },
  { code: "ENOTFOUND", afterMs: 1 },
  { code: "EAI_AGAIN", afterMs: 10_000 },
];

function resolver() {
  const clock = new ManualClock();
  const dns = { address: "10.0.0.1", code: "", afterMs: 1, lookups: 0, warnings: 0 };
  const resolve = withLastAddresses(
    async () => {
      dns.lookups++;
      await clock.sleep(dns.afterMs);
      if (dns.code !== "") throw new Error(dns.code);
      return [{ address: dns.address, family: 4 }];
    },
    clock,
    { ...silent, warn: () => void dns.warnings++ },
  );
  const pass = async (ms: number): Promise<void> => {
    clock.advance(ms);
    await settle();
  };
  /** What a caller has after `ms`. */
  const within = async (ms: number, host = "store"): Promise<string | undefined> => {
    const answer = resolve(host, {}).then(([first]) => first?.address, String);
    return await Promise.race([answer, pass(ms).then(() => "waits")]);
  };
  return { dns, pass, within };
}

test.each(faults)("a name keeps its addresses through $code after $afterMs ms", async (fault) => {
  const { dns, pass, within } = resolver();
  expect(await within(1)).toBe("10.0.0.1");
  Object.assign(dns, fault);
  for (let times = 0; times < 3; times++) {
    expect(await within(100)).toBe("10.0.0.1");
    await pass(fault.afterMs);
  }
  expect(dns.warnings).toBe(1);
  expect(await within(fault.afterMs, "new")).toBe(`Error: ${fault.code}`);
  Object.assign(dns, { address: "10.0.0.2", code: "", afterMs: 1 });
  expect(await within(1)).toBe("10.0.0.2");
});

test("a slow lookup holds up only its first callers, and its answer counts later", async () => {
  const { dns, pass, within } = resolver();
  await within(1);
  Object.assign(dns, { address: "10.0.0.2", afterMs: 5000 });
  expect([await within(100), await within(0), dns.lookups]).toEqual(["10.0.0.1", "10.0.0.1", 2]);
  await pass(5000);
  expect(await within(100)).toBe("10.0.0.2");
});
