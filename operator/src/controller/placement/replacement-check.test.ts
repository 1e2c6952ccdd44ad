import { expect, test } from "@jest/globals";
import { setImmediate } from "node:timers/promises";
import { testMember } from "../../testing/test-members.ts";
import type { Action } from "../action.ts";
import { ReplacementCheck } from "./replacement-check.ts";

test("a dry run that hangs holds back the deletion, but not the reconciliation", async () => {
  const dryRuns: ((result: object) => void)[] = [];
  let nowMs = 0;
  const check = new ReplacementCheck({
    clock: { monotonicMs: () => nowMs, sleep: async () => await setImmediate() },
    store: { get: () => undefined },
    lookup: {
      dryRunCreate: () => new Promise((resolve) => void dryRuns.push(resolve)),
      pod: async () => undefined,
    },
  } as unknown as ConstructorParameters<typeof ReplacementCheck>[0]);
  const members = [testMember(1, "Standby", { pod: { spec: { nodeName: "a", containers: [] } } })];
  const deletion: Action = { type: "DeletePod", pod: "m-1", message: "Deleting." };
  const after = async (ms: number, result?: object): Promise<string> => {
    if (result !== undefined) dryRuns.at(-1)?.(result);
    await setImmediate();
    nowMs += ms;
    const action = await check.allowedAction(members, {}, () => deletion);
    return `${dryRuns.length} ${"message" in action ? action.message : ""}`;
  };
  expect(await after(0)).toMatch(/^1 Checking/);
  expect(await after(20_000)).toMatch(/^1 Checking/);
  expect(await after(0, { refusal: "timeout" })).toMatch(/^1 m-1 must be replaced, .* timeout/);
  expect(await after(10_000)).toMatch(/^2 m-1 must be replaced/);
  expect(await after(0, {})).toBe("2 Deleting.");
  expect(await after(0)).toMatch(/^3 Checking/);
});
