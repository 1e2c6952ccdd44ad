import { expect, test } from "@jest/globals";
import { problemFrom } from "../../../../sidecar/src/base/testing/test-problems.ts";
import type { Status } from "../../../../crds/src/index.ts";
import type { Member } from "../../members/member.ts";
import type { MemberReport } from "../../members/status-client.ts";
import { testCluster } from "../../testing/test-cluster.ts";
import { actionText, testMember } from "../../testing/test-members.ts";
import {
  bucketTimeout,
  cantCollect,
  cantShip,
  notDurable,
  withBacklog,
} from "../../testing/test-reports.ts";
import { conditions, member, message, testRoute } from "../../testing/test-status.ts";
import { nothing } from "../action.ts";
import { statusOf } from "../status.ts";
import {
  replaceStalledPrimary,
  requestTrialPuts,
  type StallStep,
  type StallTimer,
} from "./stalled-primary.ts";

type Report = Partial<MemberReport>;
/** The members for some seconds. `Restart`: the operator forgets all but the status. */
type Period = readonly [seconds: number, members: readonly Member[]] | "Restart";
interface Options {
  readonly requested?: string;
  readonly operatorNode?: string;
  readonly durability?: "Async";
}

const placed = (ordinal: number, changes: Partial<Member>): Partial<Member> => ({
  name: `meta-${ordinal}`,
  pod: { spec: { nodeName: `n${ordinal}`, containers: [] } },
  ...changes,
});
const primary = (report: Report = {}): Member => member(0, "Primary", report, placed(0, {}));
const putWorks = { trialPut: { isOk: true, secondsAgo: 1 } };
const putFails = { trialPut: { isOk: false, secondsAgo: 1 } };
const standby = (report: Report = {}, changes: Partial<Member> = {}, ordinal = 1): Member =>
  member(
    ordinal,
    "Standby",
    { logReadSecondsAgo: 0.5, trialPut: { isOk: true, secondsAgo: 0.5 }, ...report },
    placed(ordinal, changes),
  );
const silent = (changes: Partial<Member> = {}): Member =>
  testMember(0, "Unknown", placed(0, { maybePrimary: true, ...changes }));
const silentStandby = testMember(1, "Unknown", placed(1, { maybeStandby: true }));

const cantConnect = { successor: { problem: { reason: "PrimaryUnreachable", message: "" } } };
const noBucket = { problems: [notDurable] };
const hangs = { serving: { hungPorts: [80], usedPorts: [80] } };
const healthy = [primary(), standby()];

/** Each symptom, with changes to the standby, and the action. */
const symptoms: Record<
  StallTimer["symptom"],
  [(report?: Report, changes?: Partial<Member>) => Member[], string]
> = {
  NoBucket: [
    (report, changes) => [primary(noBucket), standby(report, changes)],
    "DeletePod meta-0",
  ],
  NotAccepting: [
    (report, changes) => [primary(hangs), standby(report, changes)],
    "Switchover meta-1",
  ],
  Unreachable: [
    (report, changes) => [silent(), standby({ ...cantConnect, ...report }, changes)],
    "Switchover meta-1",
  ],
};
const each = Object.entries(symptoms).map(([name, [of, action]]) => ({ name, of, action }));

const base = testCluster({ replicas: 2 });

/** Reconciles once a second. Returns the first action of each period as `SECOND ACTION`. */
function run(
  periods: readonly Period[],
  { requested, operatorNode, durability }: Options = {},
): string[] {
  const cluster = testCluster({ replicas: 2, durability });
  let step: StallStep = {};
  let status: Status = {};
  let second: number = 0;
  return periods.flatMap((period) => {
    if (period === "Restart") {
      step = {};
      return [];
    }
    const [seconds, members] = period;
    const { service, slices: bare } = testRoute(members);
    const slices = bare.map((slice) => ({ ...slice, ports: [{ port: 80 }] }));
    const actions: string[] = [];
    for (const end = second + seconds; second < end; second++) {
      const facts = { cluster: { ...cluster, status }, members, slices, nowMs: second * 1000 };
      step = replaceStalledPrimary({ ...facts, requested, operatorNode }, step.timer);
      const { action = nothing, replacement } = step;
      status = statusOf({ ...facts, service, action, replacement, replicas: 2 });
      if (action.type === "Wait" && action.reason === "ChangeBlocked") {
        actions.push(action.message);
      } else if (action.type !== "Wait" && action !== nothing) {
        actions.push(`${second} ${actionText(action)}`);
      }
    }
    return actions.slice(0, 1);
  });
}

const repeated = (count: number, ...periods: readonly Period[]): Period[] =>
  Array.from({ length: count }, () => periods).flat();
const inEpoch = (epoch: number, members: readonly Member[]): Member[] =>
  members.map((one) => ({ ...one, report: one.report && { ...one.report, epoch } }));

test.each(each)("$name is cured after 15 s, or after as long as a start", ({ of, action }) => {
  expect(run([[30, of()]])).toEqual([`16 ${action}`]);
  for (const measured of [
    { masterStart: { lastMs: 100_000 } },
    { serving: { startMs: 100_000 } },
  ]) {
    const before: Period = [1, [primary(measured), standby()]];
    expect(run([before, "Restart", [120, of()]])).toEqual([`102 ${action}`]);
    expect(run([before, [99, of()], [5, healthy]])).toEqual([]);
  }
});

test.each(each)("$name needs a standby that can do better", ({ of, action }) => {
  const useless: [Report, Partial<Member>][] = [
    [{ canTakeOver: false }, {}],
    [{ logReadSecondsAgo: 6 }, {}],
    [{ logReadSecondsAgo: undefined }, {}],
    [{}, { hasError: true }],
    [{}, { deleting: true }],
    [{}, { role: "Syncing" }],
    [{}, silentStandby],
  ];
  for (const [report, changes] of useless) expect(run([[30, of(report, changes)]])).toEqual([]);
  for (const changes of [{ nodeDrained: "is cordoned" }, { lagSeconds: undefined }]) {
    expect(run([[30, of({}, changes)]])).toEqual([`16 ${action}`]);
  }
});

test.each(each)("after $name, the next primary stays until ten minutes were Ready", (row) => {
  const first = row.of();
  const next = inEpoch(5, row.of());
  const once = [`16 ${row.action}`];
  const stalls: Period[] = [[17, first], "Restart", [700, next], [590, healthy], [30, next]];
  expect(run(stalls)).toEqual(once);
  expect(
    run([
      [17, first],
      [603, healthy],
      [30, next],
    ]),
  ).toEqual([...once, `636 ${row.action}`]);
});

test("without the bucket, a person's request waits only for a clean switchover", () => {
  const members = symptoms.NoBucket[0]();
  const options = { requested: "meta-1" };
  const slow: Period = [1, [primary({ masterStart: { lastMs: 100_000 } }), standby()]];
  expect(run([slow, [14, members], [5, healthy]], options)).toEqual([]);
  expect(run([slow, [30, members]], options)).toEqual(["16 DeletePod meta-0"]);
});

test.each<[string, "Primary" | "Promoting", string | undefined, number | undefined, boolean]>([
  ["has had no write", "Primary", "Idle", undefined, true],
  ["has no proof", "Primary", "Unknown", undefined, false],
  ["starts", "Promoting", undefined, 1, true],
  ["restarts", "Primary", "Unknown", 1, true],
  ["restarts and is unprotected", "Primary", "Unprotected", 1, false],
])("a primary without the bucket that %s", (_what, role, state, elapsedMs, isReplaced) => {
  const acknowledgedWrites = state && { durable: false, state, reason: "" };
  const report = {
    ...noBucket,
    ...(acknowledgedWrites ? { acknowledgedWrites } : {}),
    masterStart: { elapsedMs },
  };
  const members = [member(0, role, report, placed(0, {})), standby()];
  expect(run([[30, members]])).toEqual(isReplaced ? ["16 DeletePod meta-0"] : []);
  if (elapsedMs !== undefined) expect(run([[30, members]], { durability: "Async" })).toEqual([]);
});

test.each(each.slice(1))("with $name, a person's request waits for nothing", ({ of, action }) => {
  expect(
    run(
      [
        [5, of()],
        [5, inEpoch(5, of())],
      ],
      { requested: "meta-1" },
    ),
  ).toEqual([`1 ${action}`, `6 ${action}`]);
  expect(run([[30, of()]], { requested: "meta-7" })).toEqual([`16 ${action}`]);
});

const failing = problemFrom("Master", "MasterFailed", "It fails its health check.");
const asynchronous = [primary({ ...noBucket, acknowledgedWrites: undefined }), standby()];
const reachesIt = { successor: { ...cantConnect.successor, member: "meta-2" } };

test.each<[string, readonly Member[], Options?]>([
  ["acknowledged writes could be lost", asynchronous],
  ["it has tails, so that its successor decides", [primary(withBacklog("meta-1")), standby()]],
  ["its error is not of the bucket", [primary({ problems: [cantShip, cantCollect] }), standby()]],
  ["its master has not served yet", [primary({ serving: { hungPorts: [80] } }), standby()]],
  [
    "no client uses the port",
    [primary({ serving: { hungPorts: [9], usedPorts: [9] } }), standby()],
  ],
  ["its master starts", [primary({ ...hangs, masterStart: { elapsedMs: 1 } }), standby()]],
  ["its own health check decides", [primary({ ...hangs, problems: [failing] }), standby()]],
  ["only the standbys can't reach it", [primary(), standby(cantConnect)]],
  ["only the operator can't reach it, or detection is 0s", [silent(), standby()]],
  ["the operator reaches no member", [silent(), silentStandby]],
  ["another standby reaches it", [silent(), standby(cantConnect), standby({}, {}, 2)]],
  ["the log names a successor", [silent(), standby(reachesIt)]],
  ["it refuses the certificate", [silent({ tlsError: "No." }), standby(cantConnect)]],
  ["a failover follows anyway", [silent({ nodeFailure: "gone" }), standby(cantConnect)]],
  ["a failover runs", [silent(), standby(cantConnect), member(2, "Promoting")]],
  ["operator and witness share a node", [silent(), standby(cantConnect)], { operatorNode: "n1" }],
])("the primary stays if %s", (_what, members, options = {}) => {
  expect(run([[60, members]], options)).toEqual([]);
});

test("an operator on a third node, or on the primary's, is an observer", () => {
  for (const operatorNode of ["n0", "n9"]) {
    expect(run([[30, symptoms.Unreachable[0]()]], { operatorNode })).toHaveLength(1);
  }
});

test("a request loses no acknowledged write, and names the command that does", () => {
  expect(run([[5, asynchronous]], { requested: "meta-1" })).toEqual([
    expect.stringMatching(/quarantine .* run: kubectl delete pod meta-0 --grace-period=1$/),
  ]);
});

const flaps = (members: readonly Member[], calm = 10): string | undefined =>
  run(repeated(5, [6, members], [calm, healthy]))[0];

test("failures of a path that flaps add up, and pauses of a master don't", () => {
  expect(flaps([primary({ problems: [bucketTimeout] }), standby()])).toBe("49 DeletePod meta-0");
  expect(flaps(symptoms.Unreachable[0]())).toBe("49 Switchover meta-1");
  expect(flaps(symptoms.NoBucket[0](), 61)).toBeUndefined();
  expect(flaps(symptoms.NotAccepting[0]())).toBeUndefined();
});

/** The standby's last read and its last PUT request have succeeded this long ago. */
const reading = (secondsAgo: number): Member[] =>
  symptoms.NoBucket[0]({ logReadSecondsAgo: secondsAgo, trialPut: { isOk: true, secondsAgo } });

test("outages of the whole bucket change nothing, although the standby notices late", () => {
  const begins = [1, 2, 3, 4, 5, 6].map((seconds): Period => [1, reading(seconds)]);
  // The primary's attempt ends up to 10 s after the outage.
  expect(run(repeated(5, ...begins, [12, reading(0.5)], [3, healthy]))).toEqual([]);
  expect(run(begins, { requested: "meta-1" })).toEqual([]);
});

test("Ready names the pod network and one command, and says why the operator waits", () => {
  const replacement = { member: "meta-1", epoch: 3, symptom: "Unreachable" };
  const cluster = { ...base, status: { replacement } };
  expect(message("Ready", symptoms.Unreachable[0](), { cluster })).toMatch(
    /pod network of its node n0.* ten minutes\. .* run: kubectl metamaster switchover meta --to meta-1$/,
  );
});

test("Ready says that a hang may go unnoticed only without a health check", () => {
  // A master behind the proxy always has a check.
  expect(message("Ready", healthy)).not.toContain("may go unnoticed");

  const noProxy = { durability: "OnSync" };
  expect(message("Ready", healthy, { spec: noProxy })).toContain("may go unnoticed");
  for (const health of [{ tcp: "127.0.0.1:80" }, { exec: ["true"] }]) {
    const spec = { ...noProxy, health };
    expect(message("Ready", healthy, { spec })).not.toContain("may go unnoticed");
  }
});

test("a start without the bucket gets as long as it has run", () => {
  const periods = Array.from({ length: 102 }, (_, second): Period => {
    const report = { ...noBucket, masterStart: { elapsedMs: (100 + second) * 1000 } };
    return [1, [member(0, "Promoting", report, placed(0, {})), standby()]];
  });
  expect(run(periods)).toEqual(["101 DeletePod meta-0"]);
});

test.each<[string, Report[], boolean]>([
  ["succeeds", [putWorks], true],
  ["fails", [putFails], false],
  ["fails on all standbys", [putFails, putFails], false],
  ["fails on one of two standbys", [putFails, putWorks], true],
  ["fails, beside a standby that makes none", [putFails, { trialPut: {} }], false],
  ["succeeds, beside a standby that makes none", [{ trialPut: {} }, putWorks], true],
  ["was not made", [{ trialPut: {} }], false],
  ["is missing from the report", [{ trialPut: undefined }], false],
  ["is from before the failure", [{ trialPut: { isOk: true, secondsAgo: 100 } }], false],
])("a primary without the bucket, if the trial put %s", (_what, reports, isReplaced) => {
  const members = [primary(noBucket), ...reports.map((one, at) => standby(one, {}, at + 1))];
  for (const options of [{}, { requested: "meta-1" }]) {
    expect(run([[60, members]], options)).toHaveLength(Number(isReplaced));
  }
});

test("the primary gets its time once the bucket takes puts again", () => {
  const [of] = symptoms.NoBucket;
  expect(run(repeated(3, [60, of(putFails)], [12, of(putWorks)], [3, healthy]))).toEqual([]);
});

test.each(each.slice(1))("an old trial put doesn't matter for $name", ({ of, action }) => {
  expect(run([[30, of(putFails)]])).toEqual([`16 ${action}`]);
});

test.each([
  ["the primary works", healthy, 0],
  ["the primary has tails", [primary(withBacklog("meta-1")), standby()], 0],
  ["no member reaches the bucket", reading(60), 0],
  ["the last one has failed", symptoms.NoBucket[0](putFails), 1],
])("requests for a trial put if %s", async (_what, members, expected) => {
  let count = 0;
  const facts = { cluster: base, members, slices: [], nowMs: 0 };
  await requestTrialPuts(facts, { patch: async () => void count++ });
  expect(count).toBe(expected);
});

const dropped = primary({ successor: { drops: 1 } });
const withSuccessor = primary({ successor: { drops: 1, member: "meta-2" } });
const neighbor = standby({}, { pod: dropped.pod }, 2);
const blocked = standby(cantConnect);

test.each<[string, Member[], "True" | "Unknown", number]>([
  ["its only standby can't connect", [dropped, blocked], "Unknown", 1],
  ["no standby can connect", [dropped, blocked, standby(cantConnect, {}, 2)], "Unknown", 1],
  ["only a standby on its node can", [withSuccessor, blocked, neighbor], "Unknown", 1],
  ["no standby ever could", [primary(), blocked], "True", 0],
  ["a standby on another node can", [dropped, blocked, standby({}, {}, 2)], "True", 0],
  [
    "its successor is on another node",
    [withSuccessor, blocked, standby({ canTakeOver: false }, {}, 2)],
    "True",
    0,
  ],
  ["the report is about an earlier primary", [dropped, ...inEpoch(1, [blocked])], "True", 0],
  ["all members share the node", [dropped, neighbor], "True", 0],
])("a primary that answers the operator, if %s", (_what, members, ready, switchovers) => {
  for (const operatorNode of ["n0", "n1", "n9"]) {
    const isShared = operatorNode === "n0";
    expect(conditions(members, { operatorNode })["Ready"]).toMatch(isShared ? ready : "True");
    expect(run([[30, members]], { operatorNode })).toHaveLength(isShared ? switchovers : 0);
  }
});

test.each([
  [10, "6"],
  [3600, "16"],
])(
  "if the standby has not reached a silent primary for %i s, it is replaced after %s s",
  (seconds, at) => {
    const successor = { problem: { ...cantConnect.successor.problem, seconds } };
    expect(run([[30, [silent(), standby({ successor })]]])).toEqual([`${at} Switchover meta-1`]);
  },
);
