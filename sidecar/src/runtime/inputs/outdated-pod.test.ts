import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { setImmediate } from "node:timers/promises";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import {
  KEY_FILE_PREFIX,
  LIVE_FILE,
  OUTDATED_ANNOTATION,
  REFRESH_ANNOTATION,
  REFRESH_FILE,
} from "../../../../api/src/start-inputs.ts";
import { ROLE_LABEL } from "../../../../api/src/labels.ts";
import { silent } from "../../base/testing/silent-logger.ts";
import { ManualClock } from "../../base/testing/test-clock.ts";
import { testProblems } from "../../base/testing/test-problems.ts";
import { RoleBoard } from "../../member/role-board.ts";
import { watchDeletedInputs } from "./deleted-inputs.ts";
import { StartInputs } from "./start-inputs.ts";
import { podView, type PodView } from "../pod/own-pod.ts";
import { OutdatedPod, type OutdatedPodDeps } from "./outdated-pod.ts";

let directory: string;
let clock: ManualClock;
let over: AbortController;
let deletions: number;
let others: PodView[];
let isCordoned: boolean;
let holdsBacklog: boolean;

/** Writes the copy of the Secret, as the kubelet does. */
function writeCopy(files: Readonly<Record<string, string>>, object = "secret.s"): void {
  const folder = `${directory}/inputs/${object}`;
  rmSync(folder, { recursive: true, force: true });
  mkdirSync(`${folder}/..data`, { recursive: true });
  for (const [name, text] of Object.entries(files)) writeFileSync(`${folder}/${name}`, text);
}

function standby(): RoleBoard {
  const roles = new RoleBoard(clock);
  roles.enter("Standby", "following");
  return roles;
}

function podOf(name: string, role: string | undefined, more: Partial<PodView> = {}): PodView {
  return {
    ...podView({}),
    changedWallMs: clock.wallMs(),
    name,
    labels: { [ROLE_LABEL]: role },
    masterReady: true,
    ...more,
  };
}

/** Starts a sidecar. When it asks for an update, the kubelet delivers `secret`, if that is given. */
function sidecar(secret?: Readonly<Record<string, string>>): OutdatedPodDeps {
  return {
    inputs: new StartInputs(`${directory}/inputs`, `${directory}/record`),
    pod: {
      patch: async ({ annotations }) => {
        const value = annotations?.[REFRESH_ANNOTATION];
        if (secret === undefined || typeof value !== "string") return;
        clock.after(300, () => writeCopy({ ...secret, [REFRESH_FILE]: value }));
      },
      delete: async () => void deletions++,
      clusterPods: async () => others,
      isOnCordonedNode: async () => isCordoned,
    },
    name: "meta-1",
    member: { holdsBacklog: () => holdsBacklog, isPrimaryMissing: false, hasFailedTerms: false },
    roles: standby(),
    watch: { view: undefined },
    recordChange: () => undefined,
    clock,
    logger: silent,
    problems: testProblems(),
  };
}

async function pass(ms: number): Promise<void> {
  for (let left = ms; left > 0; left -= 100) {
    await setImmediate();
    clock.advance(100);
  }
  await setImmediate();
}

beforeEach(() => {
  directory = mkdtempSync(`${tmpdir()}/inputs-`);
  clock = new ManualClock();
  over = new AbortController();
  deletions = 0;
  others = [];
  isCordoned = false;
  holdsBacklog = false;
  writeCopy({ password: "first" });
});

afterEach(() => {
  over.abort(new Error("over"));
  rmSync(directory, { recursive: true });
});

test.each<[string, Record<string, string> | undefined, boolean]>([
  ["the Secret is unchanged", { password: "first" }, true],
  ["the Secret was deleted", {}, true],
  ["the kubelet doesn't answer", undefined, true],
  ["a value has changed", { password: "second" }, false],
  ["a key was added", { password: "first", user: "a" }, false],
])(
  "at a takeover, the master starts or else the pod is replaced: %s",
  async (_, secret, starts) => {
    let hasStarted = false;
    new OutdatedPod(sidecar(secret)).confirm(false, over.signal).then(
      () => (hasStarted = true),
      () => undefined,
    );
    await pass(4000);
    expect({ hasStarted, deletions }).toEqual({ hasStarted: starts, deletions: starts ? 0 : 1 });
  },
);

test("an outdated standby keeps its pod while its node is cordoned", async () => {
  const roles = new RoleBoard(clock);
  roles.enter("Standby", "following");
  isCordoned = true;
  void new OutdatedPod({ ...sidecar(), roles }).run(over.signal);
  writeCopy({ password: "second" });
  await pass(6000);
  expect(deletions).toBe(0);

  isCordoned = false;
  await pass(6000);
  expect(deletions).toBe(1);
});

test("an outdated standby keeps its pod while it holds a backlog, and reports that it waits", async () => {
  const roles = new RoleBoard(clock);
  roles.enter("Standby", "following");
  holdsBacklog = true;
  const deps = sidecar();
  void new OutdatedPod({ ...deps, roles }).run(over.signal);
  writeCopy({ password: "second" });
  await pass(20_000);
  expect(deletions).toBe(0);
  expect(deps.problems.list()).toMatchObject([
    {
      source: "Pod",
      code: "KubePodNeeded",
      message: expect.stringMatching(/change of a Secret.*environment variables/),
    },
  ]);

  holdsBacklog = false;
  await pass(6000);
  expect([deletions, deps.problems.list()]).toEqual([1, []]);
});

test("a takeover on a cordoned node restarts the master's container instead of the pod", async () => {
  isCordoned = true;
  let kills = 0;
  const hold = { killHeld: () => void kills++ };
  const confirmed = new OutdatedPod({ ...sidecar({ password: "second" }), hold }).confirm(
    false,
    over.signal,
  );
  await pass(1000);
  await confirmed;
  expect([kills, deletions]).toEqual([1, 0]);
});

test("a master whose container starts only at the takeover waits for its volumes' update", async () => {
  writeCopy({ [REFRESH_FILE]: "" });
  let isConfirmed = false;
  void new OutdatedPod(sidecar({})).confirm(false, over.signal).then(() => (isConfirmed = true));
  await pass(200);
  expect(isConfirmed).toBe(false);
  await pass(500);
  expect([isConfirmed, deletions]).toEqual([true, 0]);
});

const KEY = `${KEY_FILE_PREFIX}0`;

test.each<[string, Record<string, string>, string[], number]>([
  ["all that it needs exists", { a: "1", b: "2", [KEY]: "1" }, [], 2],
  ["a key is gone that no container names", { a: "1", [KEY]: "1" }, [], 2],
  ["a required key is gone", { b: "1" }, [], 0],
  ["another required object is gone", { a: "1", b: "2", [KEY]: "1" }, ["secret.t"], 0],
])("an outdated pod goes only if a new one could start: %s", async (_, later, gone, expected) => {
  writeCopy({ a: "1", b: "1", [KEY]: "1" });
  for (const name of gone) writeCopy({ a: "1" }, name);
  const deps = sidecar(later);
  const roles = new RoleBoard(clock);
  roles.enter("Standby", "following");
  for (const name of gone) writeCopy({}, name);
  void new OutdatedPod({ ...deps, roles }).run(over.signal);
  new OutdatedPod(deps).confirm(false, over.signal).catch(() => undefined);
  await pass(6000);
  expect(deletions).toBe(expected);
});

test("the deletion of an optional Secret is a change like any other", () => {
  writeCopy({ ".metamaster-optional": "meta-0", password: "first" });
  const { inputs } = sidecar();
  writeCopy({ ".metamaster-optional": "meta-0" });
  expect([inputs.changed(), inputs.deleted()]).toEqual([["secret.s"], []]);
});

test("of a Secret that the master reads at any time, only the deletion counts", () => {
  writeCopy({ [LIVE_FILE]: "meta-0", certificate: "first" });
  const { inputs } = sidecar();
  writeCopy({ [LIVE_FILE]: "meta-0", certificate: "second" });
  expect([inputs.changed(), inputs.deleted()]).toEqual([[], []]);
  writeCopy({ [LIVE_FILE]: "meta-0" });
  expect([inputs.changed(), inputs.deleted()]).toEqual([[], ["secret.s"]]);
});

test("a restarted sidecar still knows what the containers have read", () => {
  sidecar();
  writeCopy({ password: "second" });
  expect(sidecar().inputs.changed()).toEqual(["secret.s"]);
});

test("an outdated pod stays while it is primary", async () => {
  const roles = new RoleBoard(clock);
  roles.enter("Primary", "serving");
  void new OutdatedPod({ ...sidecar(), roles }).run(over.signal);
  writeCopy({ password: "second" });
  await pass(6000);
  expect(deletions).toBe(0);

  roles.enter("Standby", "handed over");
  await pass(6000);
  expect(deletions).toBe(1);
});

const outdated = { annotations: { [OUTDATED_ANNOTATION]: "true" } };

test.each<[string, string, Partial<PodView>, boolean]>([
  ["is up to date", "meta-0", {}, true],
  ["is outdated, and comes first", "meta-0", outdated, false],
  ["is outdated, and comes later", "meta-2", outdated, true],
  ["is being deleted", "meta-2", { isTerminating: true }, false],
  ["doesn't follow the log yet", "meta-2", { labels: {} }, false],
  ["has no master's container yet", "meta-2", { masterReady: false }, false],
  ["has long been stuck", "meta-2", { isTerminating: true, changedWallMs: -Infinity }, true],
])("an outdated standby takes its turn beside one that %s", async (_, name, state, goesAtOnce) => {
  others = [podOf("meta-3", "primary"), podOf(name, "standby", state)];
  const pod = new OutdatedPod(sidecar());
  void pod.run(over.signal);
  writeCopy({ password: "second" });
  await pass(6000);
  expect(deletions).toBe(goesAtOnce ? 1 : 0);
  expect(pod.obstacle).toMatchObject({ code: "InputsOutdated" });

  // The other pod may never start.
  await pass(120_000);
  expect(deletions).toBe(1);
});

test("without a primary, a standby looks for a correction, and waits for no other one", async () => {
  others = [podOf("meta-3", "primary"), podOf("meta-0", undefined)];
  const deps = sidecar({ password: "corrected" });
  let changes = 0;
  const member = { ...deps.member, isPrimaryMissing: true, hasFailedTerms: true };
  void new OutdatedPod({ ...deps, member, recordChange: () => changes++ }).run(over.signal);
  await pass(1000);
  expect([deletions, changes]).toEqual([1, 1]);
});

test("a standby finds a change that the kubelet has not delivered yet before it answers", async () => {
  const pod = new OutdatedPod(sidecar({ password: "second" }));
  expect(pod.obstacle).toBeUndefined();
  await Promise.all([pod.update(over.signal), pass(1000)]);
  expect(pod.obstacle).toMatchObject({ code: "InputsOutdated" });
});

test("a takeover restarts only the master's container if the pod has no other one", async () => {
  let kills = 0;
  const hold = { killHeld: () => void kills++ };
  const watch = { view: podOf("meta-1", "standby", { isMasterAlone: true }) };
  const pod = new OutdatedPod({ ...sidecar({ password: "second" }), hold, watch });
  await Promise.all([pod.confirm(false, over.signal), pass(1000)]);
  expect([kills, deletions]).toEqual([1, 0]);
});

test.each<[string, Record<string, string>, Record<string, string>, string[]]>([
  ["is deleted", { a: "1" }, { [REFRESH_FILE]: "" }, ["KubeObjectDeleted"]],
  ["has lost a required key", { a: "1", [KEY]: "1" }, { b: "1" }, ["KubeObjectDeleted"]],
  ["has changed", { a: "1" }, { b: "2" }, []],
  ["never had a key", {}, {}, []],
])("a restarted sidecar's warnings about a Secret that %s", (_what, first, later, codes) => {
  writeCopy(first);
  sidecar();
  writeCopy(later);
  const problems = testProblems();
  watchDeletedInputs(new StartInputs(`${directory}/inputs`, `${directory}/record`), problems);
  expect(problems.list().map(({ code }) => code)).toEqual(codes);

  writeCopy(first);
  expect(problems.list()).toEqual([]);
});
