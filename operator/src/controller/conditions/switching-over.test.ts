import { expect, test } from "@jest/globals";
import { SWITCHOVER_ANNOTATION } from "../../../../api/src/labels.ts";
import type { Status } from "../../../../crds/src/index.ts";
import type { Member } from "../../members/member.ts";
import { testCluster } from "../../testing/test-cluster.ts";
import { testMember } from "../../testing/test-members.ts";
import { member, status } from "../../testing/test-status.ts";

const asked = { pod: { metadata: { annotations: { [SWITCHOVER_ANNOTATION]: "meta-1" } } } };
const failover = (cause: string) => ({
  lastFailover: { cause, to: "meta-1", epoch: 5, atWallMs: 0 },
});
const standby = member(1, "Standby");
const promoting = [member(0, "Syncing"), member(1, "Promoting")];
const unserved = (cause: string) => [
  member(0, "Standby"),
  member(1, "Primary", failover(cause), { serving: false }),
];
const lost = { ...asked, name: "meta-0", maybePrimary: true, nodeFailure: "its node is gone" };

/** The statuses of a healthy cluster that then has these members, one step in each 10 s. */
function statuses(steps: readonly (readonly Member[])[]): Status[] {
  const cluster = testCluster({ replicas: 2 });
  const all = [status([member(0, "Primary", failover("EmptyHistory")), standby])];
  for (const members of steps) {
    all.push(
      status(members, { cluster: { ...cluster, status: all.at(-1)! }, nowMs: all.length * 10_000 }),
    );
  }
  return all.slice(1);
}

test.each<[string, Member[][], string]>([
  [
    "a requested switchover",
    [
      [member(0, "Primary", { masterRunning: false }, asked), standby],
      promoting,
      unserved("Released"),
      [member(0, "Standby"), member(1, "Primary")],
    ],
    "SwitchingOver SwitchingOver SwitchingOver Healthy",
  ],
  [
    "a deleted primary",
    [[member(0, "Fencing", {}, { deleting: true }), standby], promoting],
    "SwitchingOver SwitchingOver",
  ],
  [
    "a switchover that goes back",
    [
      [member(0, "Fencing", {}, asked), standby],
      [member(0, "Promoting"), member(1, "Standby", { ineligibleReason: "MasterKeepsFailing" })],
    ],
    "SwitchingOver NoPrimary",
  ],
  ["a switchover whose start was missed", [unserved("Released")], "SwitchingOver"],
  [
    "a switchover that takes too long",
    [
      [member(0, "Fencing", {}, asked), standby],
      promoting,
      promoting,
      promoting,
      [member(0, "Fencing", {}, asked), standby],
    ],
    "SwitchingOver SwitchingOver SwitchingOver NoPrimary NoPrimary",
  ],
  [
    "a switchover with a long start",
    [
      [member(0, "Fencing", {}, asked), standby],
      ...[10, 20, 30, 40].map((seconds) => [
        member(0, "Standby"),
        member(1, "Promoting", { masterStart: { elapsedMs: seconds * 1000 } }),
      ]),
      [member(1, "Primary", { masterStart: { lastMs: 49_000 } }, { serving: false })],
      [member(0, "Standby"), standby],
    ],
    `${"SwitchingOver ".repeat(6)}NoPrimary`,
  ],
  ["an undo", [[member(0, "Syncing", { handedOverEpoch: 4 })]], "SwitchingOver"],
  ["a failure after an undo", [[member(0, "Syncing", { handedOverEpoch: 3 })]], "NoPrimary"],
  ["a failover", [promoting, unserved("LeaseExpired")], "NoPrimary NotServing"],
  [
    "a request to a primary on a dead node",
    [[testMember(0, "Unknown", lost), standby]],
    "NoPrimary",
  ],
])("STATUS during %s", (_what, steps, phases) => {
  const all = statuses(steps);
  expect(all.map(({ phase }) => phase).join(" ")).toBe(phases);
  expect(JSON.stringify(all.filter(({ phase }) => phase === "SwitchingOver"))).not.toContain(
    "NoPrimary",
  );
});

test("a new cluster whose primary gets no clients is starting for 30 s only", () => {
  const members = [member(0, "Primary", {}, { serving: false }), standby];
  const first = status(members);
  const cluster = { ...testCluster({ replicas: 2 }), status: first };
  const later = status(members, { cluster, nowMs: 30_000 });
  expect([first.phase, later.phase]).toEqual(["Starting", "NotServing"]);
});
