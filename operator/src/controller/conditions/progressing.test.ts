import { expect, test } from "@jest/globals";
import type { Status } from "../../../../crds/src/index.ts";
import { testCluster } from "../../testing/test-cluster.ts";
import { cantRestore, having } from "../../testing/test-reports.ts";
import { conditions, member, message, status, type Changes } from "../../testing/test-status.ts";
import type { Action } from "../action.ts";

/** The previous status of a cluster that has had a primary. */
function after(reason: string, phase = "Healthy"): Changes {
  const progressing = {
    type: "Progressing",
    status: reason === "AsExpected" ? ("False" as const) : ("True" as const),
    reason,
    message: "",
    lastTransitionTime: "1970-01-01T00:00:00Z",
  };
  const before: Status = { phase, epoch: 4, conditions: [progressing] };
  return { cluster: { ...testCluster({ replicas: 2 }), status: before } };
}

test("planned work is in progress until the new members are ready or report an error", () => {
  const primary = member(0, "Primary");
  const starting = member(1, "Syncing");
  const failing = member(1, "Syncing", having(cantRestore));
  for (const reason of ["Updating", "SwitchingOver"]) {
    const changes = after(reason);
    expect(status([primary, starting], changes).phase).toBe(reason);
    expect(message("Progressing", [primary, starting], changes)).toBe(
      "Waiting until meta-1 is ready. meta-1 is Syncing: r.",
    );
    expect(conditions([primary], changes)["Progressing"]).toBe(`True ${reason}`);
    expect(status([primary, failing], changes).phase).toBe("MemberFailing");
    expect(conditions([primary, failing], changes)["Progressing"]).toBe("False AsExpected");
    expect(status([primary, member(1, "Standby")], changes).phase).toBe("Healthy");
  }
});

test("a pod that disappears without a plan is missing, not part of scaling", () => {
  const primary = member(0, "Primary");
  expect(status([primary], after("AsExpected")).phase).toBe("StandbyNotReady");
  expect(message("Progressing", [primary], after("AsExpected"))).toBe("1 of 2 pods exist.");
  expect(status([primary, member(1, "Syncing")], after("AsExpected")).phase).toBe(
    "StandbyNotReady",
  );
});

test("pods that are being removed are named", () => {
  const members = [member(0, "Primary"), member(1, "Standby"), member(2, "Standby")];
  expect(message("Progressing", members)).toBe("Waiting for meta-2 to stop.");
  expect(message("Progressing", members.slice(0, 1))).toBe("1 of 2 pods exist.");
});

test("growing volumes are shown while nothing else is in progress", () => {
  const members = [member(0, "Primary"), member(1, "Standby")];
  const resize = { progress: "data-meta-0 has 1Gi of 2Gi.", error: undefined };
  expect(conditions(members, { resize })["Progressing"]).toBe("True Updating");
  expect(message("Progressing", members, { resize })).toBe(resize.progress);
  const action: Action = { type: "DeletePod", pod: "meta-1", message: "It is old." };
  expect(conditions(members, { resize, action })["Progressing"]).toBe("True Updating");
  expect(message("Progressing", members, { resize, action })).toBe(action.message);
});
