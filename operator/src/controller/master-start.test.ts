import { expect, test } from "@jest/globals";
import { MASTER_ANNOTATION } from "../../../api/src/labels.ts";
import { problemFrom } from "../../../sidecar/src/base/testing/test-problems.ts";
import type { Member } from "../members/member.ts";
import { testCluster } from "../testing/test-cluster.ts";
import { actionText } from "../testing/test-members.ts";
import { described, member, status } from "../testing/test-status.ts";
import { guardStart } from "./master-start.ts";
import { nextAction, type Goal } from "./next-action.ts";

const starting = {
  masterStart: { elapsedMs: 604_000 },
  problems: [problemFrom("Master", "MasterStarting", "The master is not healthy yet.")],
};
const goal: Goal = {
  currentReplicas: 2,
  replicas: 2,
  revision: "new",
  updatePolicy: "StandbysFirst",
  maxLagSeconds: 60,
  switchover: undefined,
};

test.each<[string, "Primary" | "Promoting", Partial<Member>, Partial<Goal>, string]>([
  ["a rollout", "Primary", { revision: "old" }, {}, "Switchover meta-0"],
  ["a drain", "Primary", { nodeDrained: "is cordoned" }, {}, "Switchover meta-0"],
  ["a scale-in", "Primary", {}, { replicas: 1 }, "Switchover meta-0"],
  ["another container", "Promoting", { revision: "old", podFailure: "x" }, {}, "DeletePod meta-1"],
])(
  "%s ends no start, unless the master's container is down",
  (_what, role, changes, more, then) => {
    const actionWith = (state: object): string => {
      const master = {
        name: "master",
        image: "",
        imageID: "",
        ready: false,
        restartCount: 0,
        state,
      };
      const metadata = { annotations: { [MASTER_ANNOTATION]: "master" } };
      const pod = { metadata, status: { containerStatuses: [master] } };
      const members = [member(0, "Standby"), member(1, role, starting, { ...changes, pod })];
      return actionText(nextAction(members, { ...goal, ...more }));
    };
    expect([actionWith({ running: {} }), actionWith({ waiting: {} })]).toEqual(["Wait", then]);
  },
);

test("a person may end a start", () => {
  const switchover = { target: "meta-0", maxLagSeconds: 10 };
  const members = [member(0, "Standby"), member(1, "Primary", starting)];
  expect(actionText(nextAction(members, { ...goal, switchover }))).toBe("Switchover meta-0");
});

test("a long start is shown next to the last one, and is no failure of its member", () => {
  const first = status([member(0, "Primary", { masterStart: { lastMs: 219_200 } })]);
  const changes = { cluster: { ...testCluster({ replicas: 2 }), status: first } };
  const members = [member(0, "Standby"), member(1, "Promoting", starting)];
  const { masterStart } = status(members, changes);
  expect(masterStart).toEqual({ member: "meta-1", elapsedSeconds: 600, lastSeconds: 220 });
  expect(described(members, changes)).toMatchObject({
    Ready: expect.stringMatching(
      /^False NoPrimary The master of meta-1 has been starting for 600 s. The last start took 220 s. .*not healthy yet/,
    ),
    Degraded: expect.stringMatching(/^False/),
  });
});

test("a standby's load is shown as a start, and holds back no step", () => {
  const loads = { masterStart: { elapsedMs: 220_000 }, canTakeOver: false };
  const members = [member(0, "Primary"), member(1, "Standby", loads, { revision: "old" })];
  expect(status(members).masterStart).toEqual({ member: "meta-1", elapsedSeconds: 220 });
  const deletion = { type: "DeletePod", pod: "meta-1", message: "" } as const;
  expect(guardStart(members, deletion)).toBe(deletion);
});
