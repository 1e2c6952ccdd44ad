import { expect, test } from "@jest/globals";
import { setTimeout as sleep } from "node:timers/promises";
import { conditions, member } from "../testing/test-status.ts";
import type { Member } from "./member.ts";
import { OperatorReach } from "./operator-reach.ts";

function on(node: string, each: Member, changes: Partial<Member> = {}): Member {
  return { ...each, pod: { ...each.pod, spec: { nodeName: node, containers: [] } }, ...changes };
}

const primary = on("n0", member(0, "Primary"));
const standby = on("n1", member(1, "Standby"));
const silent = (changes: Partial<Member> = {}): Member =>
  on("n1", standby, { report: undefined, role: "Unknown", maybeStandby: true, ...changes });
const pair = [primary, silent({ nodeWorks: true })];
const withThird = (changes: Partial<Member>): Member[] => [...pair, on("n2", silent(changes))];
const cutOff = withThird({ nodeWorks: true });

/** Each step has the clusters that an operator on `n0` observes, 5 s after the step before. */
async function givesUp(steps: readonly (readonly (readonly Member[])[])[]): Promise<boolean> {
  let nowMs = 0;
  const reach = new OperatorReach("n0", { monotonicMs: () => nowMs });
  for (const clusters of steps) {
    for (const members of clusters) reach.observe(members);
    nowMs += 5000;
  }
  return await Promise.race([reach.lost.then(() => true), sleep(0, false)]);
}

const healthy = [[primary, standby]];
const repeat = (count: number, ...clusters: Member[][]): Member[][][] =>
  Array.from({ length: count }, () => clusters);

test.each([
  ["two other nodes", cutOff],
  ["the only other node", pair],
])("an operator that has lost %s for 15 s leaves the work to another", async (_, members) => {
  expect(await givesUp([healthy, ...repeat(2, members)])).toBe(false);
  expect(await givesUp([healthy, ...repeat(3, members)])).toBe(true);
});

const flap = [...repeat(12, [primary, standby]), ...repeat(6, pair)];
const alone = silent({ nodeWorks: true, maybeStandby: false, maybePrimary: true });

test("an operator that took over during a failure leaves after ten minutes without one", async () => {
  expect(await givesUp([[pair], ...repeat(110, [primary, standby]), ...flap])).toBe(true);
});

test.each([
  [
    "it has taken over on a path that flaps",
    [[pair], ...Array.from({ length: 20 }, () => flap).flat()],
  ],
  ["the cluster has no standby", [[[on("n1", primary)]], ...repeat(20, [alone])]],
  ["it has never reached another node", repeat(20, cutOff)],
  ["another cluster answers", repeat(20, [primary, standby], cutOff)],
  ["it has taken over during the failure", repeat(20, pair)],
  ["the other node may be dead", [healthy, ...repeat(20, [primary, silent()])]],
  [
    "the other pod is down",
    [healthy, ...repeat(20, [primary, silent({ nodeWorks: true, maybeStandby: false })])],
  ],
  [
    "a certificate is wrong",
    [healthy, ...repeat(20, withThird({ nodeWorks: true, tlsError: "no" }))],
  ],
])("an operator stays if %s", async (_, steps) => {
  expect(await givesUp(steps)).toBe(false);
});

test.each([
  ["Unknown NotObserved", "the only standby is silent", pair, "n0"],
  ["True AsExpected", "the operator is on a third node", pair, "n2"],
  [
    "True AsExpected",
    "the standby's node has failed",
    [primary, silent({ nodeFailure: "f" })],
    "n0",
  ],
  ["True AsExpected", "another standby answers", [...pair, on("n2", member(2, "Standby"))], "n0"],
  ["True AsExpected", "there is no other member", [primary], "n0"],
])("Ready is %s if %s", (ready, _, members, operatorNode) => {
  expect(conditions(members, { operatorNode })["Ready"]).toBe(ready);
});
