import { expect, test } from "@jest/globals";
import { setImmediate } from "node:timers/promises";
import { ManualClock } from "../../../../sidecar/src/base/testing/test-clock.ts";
import { actionText, testMember, testMembers } from "../../testing/test-members.ts";
import type { Action } from "../action.ts";
import { ReplacementCheck } from "./replacement-check.ts";

type Deps = ConstructorParameters<typeof ReplacementCheck>[0];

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
  } as unknown as Deps);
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

test("no second pod is deleted before the store shows the deletion of the first", async () => {
  const check = new ReplacementCheck({ clock: new ManualClock() } as unknown as Deps);
  const next = async (text: string, pod: string): Promise<string> =>
    actionText(
      await check.allowedAction(testMembers(text), {}, () => ({
        type: "DeletePod",
        pod,
        message: "",
      })),
    );
  expect(await next("P0 S1 S2", "m-1")).toBe("DeletePod m-1");
  expect(await next("P0 S1 S2", "m-2")).toBe("Wait");
  expect(await next("P0 S1 S2", "m-1")).toBe("DeletePod m-1");
  expect(await next("P0 S1- S2", "m-2")).toBe("DeletePod m-2");
});
