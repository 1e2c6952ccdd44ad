import { expect, test } from "@jest/globals";
import type { MetaMasterCluster } from "../../crds/src/index.ts";
import type { Member } from "../../operator/src/members/member.ts";
import { standbyWithoutBucket } from "../../operator/src/testing/test-reports.ts";
import { readerPod } from "./member-exec.ts";

const cluster = { metadata: { name: "meta" } } as MetaMasterCluster;
const running = { initContainerStatuses: [{ name: "metamaster", state: { running: {} } }] };

/** From the best to the worst. */
const members = [
  { name: "standby", role: "Standby", report: {} },
  { name: "halted", role: "Halted", report: {} },
  { name: "primary", role: "Primary", report: {} },
  { name: "without bucket", role: "Standby", report: standbyWithoutBucket },
  { name: "deleted", role: "Standby", report: {}, deleting: true },
  { name: "silent", role: "Unknown", pod: { status: running } },
].map((member) => ({ pod: {}, ...member }) as unknown as Member);

test.each(members.map(({ name }, index) => [name, index] as const))(
  "a command runs in the pod that it disturbs least: %s",
  (name, index) => {
    expect(readerPod({ cluster, members: members.slice(index).toReversed() })).toBe(name);
  },
);

test("a pod whose sidecar doesn't run can't run a command", () => {
  const pending = { name: "meta-0", role: "Unknown", pod: {} } as Member;
  expect(() => readerPod({ cluster, members: [pending] })).toThrow("No pod of meta has a running");
});
