import { expect, test } from "@jest/globals";
import { testMember } from "../testing/test-members.ts";
import { member } from "../testing/test-status.ts";
import { NodeCheck } from "./node-check.ts";

const pod = {
  spec: { nodeName: "n1", containers: [] },
  status: { conditions: [{ type: "Ready", status: "True" }] },
};

/** `renewedMs`: the last renewal of the node's Lease at a time; undefined: it can't be read. */
function setUp(renewedMs: (nowMs: number) => number | undefined) {
  const state = { nowMs: 0, reads: 0 };
  const check = new NodeCheck({
    clock: { monotonicMs: () => state.nowMs, wallMs: () => state.nowMs },
    node: async () => ({}),
    lease: async () => {
      state.reads++;
      const ms = renewedMs(state.nowMs);
      return ms === undefined ? undefined : { spec: { renewTime: new Date(ms) } };
    },
  });
  return { check, state };
}

const stale = "its node n1 has not renewed its Lease since 1970-01-01T00:00:00Z";

test.each<[string, (nowMs: number) => number | undefined, unknown[]]>([
  ["dies", () => 0, [false, false, stale, stale]],
  ["works", (nowMs) => nowMs - (nowMs % 10_000), [false, true, true, true]],
  ["can't be checked", () => undefined, [false, false, false, true]],
])("what is known after 0, 12, 16 and 121 s about a node that %s", async (_what, lease, known) => {
  const { check, state } = setUp(lease);
  const found: unknown[] = [];
  for (const seconds of [0, 12, 16, 121]) {
    state.nowMs = seconds * 1000;
    const [silent] = await check.examine([testMember(0, "Unknown", { pod })]);
    found.push(silent?.nodeFailure ?? silent?.nodeWorks);
  }
  expect(found).toEqual(known);
});

test("a Lease is read only for a member that doesn't answer, and not each second", async () => {
  const { check, state } = setUp(() => 0);
  for (; state.nowMs < 6000; state.nowMs += 1000) {
    await check.examine([testMember(0, "Unknown", { pod }), member(1, "Standby", {}, { pod })]);
  }
  expect(state.reads).toBe(2);
});
