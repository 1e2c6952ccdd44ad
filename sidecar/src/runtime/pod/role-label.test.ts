import { setImmediate } from "node:timers/promises";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { CLUSTER_LABEL, ROLE_LABEL, SERVING_LABEL } from "../../../../api/src/labels.ts";
import { ManualClock } from "../../base/testing/test-clock.ts";
import type { MetadataPatch } from "./cluster-pods.ts";
import { podView, type PodView } from "./own-pod.ts";
import { Notify } from "../../base/concurrency/notify.ts";
import { RoleBoard } from "../../member/role-board.ts";
import { silent } from "../../base/testing/silent-logger.ts";
import { keepRoleLabel } from "./role-label.ts";
import { testProblems } from "../../base/testing/test-problems.ts";
import type { Problems } from "../../base/problems.ts";
import { MetaMasterError } from "../../base/errors.ts";

class SeenPod {
  readonly changed = new Notify();
  view: PodView | undefined;
  readonly patched: unknown[] = [];

  isReady = false;

  async get(): Promise<PodView | undefined> {
    return this.view;
  }

  /** A patch is seen as it is made. */
  async patch({ labels = {} }: MetadataPatch): Promise<void> {
    this.patched.push(labels[ROLE_LABEL]);
    const serving = { ...this.view?.labels, ...labels }[SERVING_LABEL];
    this.show(labels[ROLE_LABEL] ?? null, serving as string | null);
  }

  show(role: string | null, serving: string | null = null): void {
    const labels = { [ROLE_LABEL]: role, [SERVING_LABEL]: serving, [CLUSTER_LABEL]: "meta" };
    this.view = { ...podView({}), labels, masterReady: this.isReady };
    this.changed.notify();
  }
}

let clock: ManualClock;
let pod: SeenPod;
let roles: RoleBoard;
let over: AbortController;
let keeping: Promise<void>;
let clients: { state: string | undefined; readonly changed: Notify };
let hasReleased: boolean;
let problems: Problems;

function checkLeads(): void {
  if (hasReleased || roles.state.role !== "Primary") throw new Error("not the primary");
}

beforeEach(async () => {
  clock = new ManualClock();
  pod = new SeenPod();
  roles = new RoleBoard(clock);
  over = new AbortController();
  hasReleased = false;
  clients = { state: undefined, changed: new Notify() };
  problems = testProblems();
  keeping = keepRoleLabel(
    {
      cluster: "meta",
      roles,
      checkLeads,
      onServing: () => undefined,
      clients,
      pod,
      watch: pod,
      clock,
      logger: silent,
      problems,
    },
    over.signal,
  );
  await settle();
});

afterEach(async () => {
  over.abort(new Error("over"));
  await settle();
  await pass(3000);
  await keeping;
});

async function settle(): Promise<void> {
  for (let turns = 0; turns < 5; turns++) await setImmediate();
}

async function pass(ms: number): Promise<void> {
  for (let left = ms; left > 0; left -= 100) {
    clock.advance(Math.min(100, left));
    await settle();
  }
}

test("a primary whose release has no answer yet doesn't undo its successor's fence", async () => {
  roles.enter("Primary", "test");
  await settle();
  hasReleased = true;
  pod.show(null);
  await pass(5000);
  expect(pod.patched).toEqual([null, "primary"]);
});

test("a late patch that had timed out is corrected", async () => {
  roles.enter("Primary", "test");
  await settle();
  roles.enter("Fencing", "test");
  await settle();
  expect(pod.patched).toEqual([null, "primary", null]);
  pod.show("primary");
  await pass(1000);
  expect(pod.patched).toEqual([null, "primary", null, null]);
});

test("an old state that the watch shows late causes no new patch", async () => {
  roles.enter("Standby", "test");
  await settle();
  pod.show(null);
  await pass(500);
  pod.show("standby");
  await pass(120_000);
  expect(pod.patched).toEqual([null, "standby"]);
});

test("a watch without news causes no new patch", async () => {
  const { view } = pod;
  pod.patch = async ({ labels = {} }) => void pod.patched.push(labels[ROLE_LABEL]);
  roles.enter("Standby", "test");
  await pass(120_000);
  expect(pod.view).toBe(view);
  expect(pod.patched).toEqual([null, "standby"]);
});

test("while another client keeps changing the label, it is set less and less often", async () => {
  pod.patch = async ({ labels = {} }) => {
    pod.patched.push(labels[ROLE_LABEL]);
    pod.show("mine");
  };
  roles.enter("Standby", "test");
  await pass(600_000);
  expect(pod.patched.length).toBeGreaterThan(10);
  expect(pod.patched.length).toBeLessThan(20);
  roles.enter("Primary", "test");
  await settle();
  expect(pod.patched.at(-1)).toBe("primary");
});

const all = ["Syncing", "Standby", "Promoting", "Primary", "Fencing", "Halted"] as const;

test.each(all)("in the role %s, only a ready primary is in the Service", async (role) => {
  roles.enter(role, "test");
  await settle();
  for (const isReady of [true, false, true]) {
    const { labels = {} } = pod.view ?? {};
    pod.isReady = isReady;
    pod.show(labels[ROLE_LABEL] as string | null, labels[SERVING_LABEL] as string | null);
    await settle();
    expect(pod.view?.labels[SERVING_LABEL]).toBe(isReady && role === "Primary" ? "true" : null);
  }
});

test("a primary joins the Service although its watch misses that the master is ready", async () => {
  roles.enter("Primary", "test");
  await settle();
  const ready = { ...podView({}), labels: { [ROLE_LABEL]: "primary" }, masterReady: true };
  const patches: unknown[] = [];
  pod.get = async () => ready;
  pod.patch = async ({ labels }) => void patches.push(labels);
  await pass(10_000);
  expect(patches).toMatchObject([{ [ROLE_LABEL]: "primary", [SERVING_LABEL]: "true" }]);
});

test("a term that ends while the pod is read sets no primary's label", async () => {
  pod.get = async () => {
    roles.enter("Fencing", "test");
    return pod.view;
  };
  roles.enter("Primary", "test");
  await settle();
  expect(pod.patched).not.toContain("primary");
});

test("a label that can't be set is a problem until it is set", async () => {
  const patch = pod.patch.bind(pod);
  pod.patch = () => Promise.reject(new MetaMasterError("KubeAccessDenied", "no right to patch"));
  roles.enter("Standby", "test");
  await pass(1000);
  expect(problems.list()).toEqual([]);
  await pass(5000);
  expect(problems.list()).toMatchObject([{ source: "Labels", code: "KubeAccessDenied" }]);
  pod.patch = patch;
  await pass(30_000);
  expect([pod.patched.at(-1), problems.list()]).toEqual(["standby", []]);
});

test("the label is removed at the end", async () => {
  roles.enter("Standby", "test");
  await settle();
  over.abort(new Error("over"));
  await keeping;
  expect(pod.patched).toEqual([null, "standby", null]);
});

test.each([
  ["has never served", false, 0, 0],
  ["still serves", true, undefined, 3000],
  ["has left the Service a second ago", true, 1000, 2000],
  ["has left the Service long ago", true, 5000, 0],
])("a pod that %s outlasts kube-proxy's route to it", async (_, isReady, agoMs, waitMs) => {
  pod.isReady = isReady;
  roles.enter("Primary", "test");
  await pass(2000);
  if (agoMs !== undefined) {
    roles.enter("Standby", "test");
    await settle();
    await pass(agoMs);
  }

  const sinceMs = clock.monotonicMs();
  const endMs = keeping.then(() => clock.monotonicMs());
  over.abort(new Error("over"));
  await settle();
  await pass(5000);
  expect((await endMs) - sinceMs).toBe(waitMs);
});

test.each([
  ["until the handover ends", "true"],
  ["unless the next primary removes it", null],
])("an old primary that takes clients keeps its serving label %s", async (_, label) => {
  pod.isReady = true;
  pod.show(null);
  roles.enter("Primary", "serving");
  await settle();

  clients.state = "Accepting";
  pod.isReady = false;
  roles.enter("Standby", "handed over");
  await settle();
  expect(pod.view?.labels).toMatchObject({ [ROLE_LABEL]: "standby", [SERVING_LABEL]: "true" });
  pod.show("standby", label);
  await pass(5000);
  expect(pod.view?.labels[SERVING_LABEL]).toBe(label);

  clients.state = undefined;
  clients.changed.notify();
  await settle();
  expect(pod.view?.labels[SERVING_LABEL]).toBeNull();
});
