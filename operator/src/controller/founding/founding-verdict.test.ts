import { expect, test } from "@jest/globals";
import { GOING_BACK_WARNING } from "../../../../api/src/going-back.ts";
import type { FoundingStatus } from "../../../../crds/src/index.ts";
import { isPrefixEmpty } from "../../members/empty-prefix.ts";
import { startsFromOwnBackups } from "../../objects/stores/store-access.ts";
import { testCluster } from "../../testing/test-cluster.ts";
import { testMembers } from "../../testing/test-members.ts";
import { clusterDeleted, having, notFounded } from "../../testing/test-reports.ts";
import { member, status } from "../../testing/test-status.ts";
import type { CheckResult } from "./backup-check.ts";
import { foundingVerdict, type FoundingFacts } from "./founding-verdict.ts";

const backup = { bucket: { url: "s3://backups/meta" }, schedule: "@daily" };
const from = (source: object) => ({ backup, bootstrap: { from: source } });
const specs = {
  "no backups in the spec": {},
  backups: { backup },
  "backups and Adopt": { backup, bootstrap: { type: "Adopt" } },
  "another source": from({ url: "s3://backups/other" }),
  "the backups' URL in another store": from({
    url: "s3://backups/meta",
    endpoint: "https://other",
  }),
  "its backups as the source": from({ backup: "latest" }),
  "the backups' URL as the source": from({ url: "s3://backups/meta/", region: "r" }),
};
const found: CheckResult = { type: "Backups", newest: "17", timeMs: 0 };
const checks: readonly (CheckResult | undefined)[] = [
  undefined,
  { type: "None" },
  found,
  { type: "Error", message: "Denied." },
];

function verdict(spec: object, changes: Partial<FoundingFacts>): FoundingStatus {
  const cluster = testCluster(spec);
  const facts = {
    cluster,
    hasHadCluster: false,
    check: undefined,
    withData: [],
    silent: [],
    hasLeftovers: false,
    isUpToDate: true,
    nowMs: 7_200_000,
    ...changes,
  };
  return foundingVerdict(
    cluster.spec.backup && !startsFromOwnBackups(cluster.spec)
      ? facts
      : { ...facts, check: undefined },
  );
}

// The columns: the check runs, finds no backups, finds some, or fails.
test.each<[keyof typeof specs, string]>([
  ["no backups in the spec", "Allowed Allowed Allowed Allowed"],
  ["backups", "Pending Allowed HistoryLost CheckFailed"],
  ["backups and Adopt", "Pending Allowed HistoryLost CheckFailed"],
  ["another source", "Pending Allowed HistoryLost CheckFailed"],
  ["the backups' URL in another store", "Pending Allowed HistoryLost CheckFailed"],
  ["its backups as the source", "Allowed Allowed Allowed Allowed"],
  ["the backups' URL as the source", "Allowed Allowed Allowed Allowed"],
])("a new resource with %s", (spec, expected) => {
  expect(checks.map((check) => verdict(specs[spec], { check }).state).join(" ")).toBe(expected);
});

const cells = Object.entries(specs).flatMap(([name, spec]) =>
  checks.map((check) => [name, check?.type, spec, check] as const),
);

test.each(cells)(
  "with %s and the check's result %s, only its own backups replace a cluster",
  (name, _type, spec, check) => {
    const isOwn = name.endsWith("as the source");
    const stateWith = (changes: Partial<FoundingFacts>): string =>
      verdict(spec, { check, hasHadCluster: true, ...changes }).state;
    expect(stateWith({})).toBe(isOwn ? "Allowed" : "HistoryLost");
    expect(stateWith({ silent: ["meta-1"] })).toBe(isOwn ? "Pending" : "HistoryLost");
    for (const hasHadCluster of [true, false]) {
      expect(stateWith({ hasHadCluster, withData: ["meta-1"] })).toBe("HistoryLost");
      expect(stateWith({ hasHadCluster, isUpToDate: false })).not.toBe("Allowed");
    }
  },
);

test("the message names the newest backup with its age, and ends with the step that restores it", () => {
  const long = { url: `s3://bucket/${"x".repeat(500)}` };
  for (const spec of [specs.backups, { bucket: long, backup: { ...backup, bucket: long } }]) {
    expect(verdict(spec, { check: found }).message).toMatch(
      /^The history is lost: .* First check spec\.bucket\.url.* is 17, from 1970-01-01T00:00:00Z \(2 h old\)\..* another spec\.backup\.bucket\.url.*: kubectl patch mmc meta -n default --type=json -p '.*"latest"\}\}\]'$/,
    );
  }
});

test("the longest message has room for the warning and for the whole step after it", () => {
  const long = { url: `s3://bucket/${"x".repeat(500)}` };
  const usual = testCluster({ bucket: long, backup: { ...backup, bucket: long } });
  const name = "n".repeat(63);
  const cluster = { ...usual, metadata: { ...usual.metadata, name, namespace: name } };
  const check = { ...found, newest: name };
  const { message } = verdict(specs.backups, { cluster, check, hasHadCluster: true, nowMs: 0 });
  expect(message).toContain(`${GOING_BACK_WARNING} To restore it, run:`);
  expect(message).toMatch(/"latest"\}\}\]'$/);
});

test("while a volume has data, the advice is to keep it", () => {
  const { message } = verdict(specs.backups, { check: found, withData: ["meta-1"] });
  expect(message).toContain("The volumes of meta-1 may have the newest data: keep them");
  expect(message).not.toContain("kubectl patch");
});

test("entries that a primary wrote after the loss are named, and no volume is blamed", () => {
  const result = verdict(specs["its backups as the source"], {
    hasLeftovers: true,
    silent: ["meta-0"],
  });
  expect(result).toEqual({
    state: "HistoryLost",
    message: expect.stringMatching(/objects of a log(?!.*volume)/),
  });
});

const waiting = member(0, "Syncing", having(notFounded));
const halted = (halt: object) =>
  member(1, "Halted", { halt: { reason: "r", remedy: "Do.", ...halt } });

test.each([
  [true, "an empty volume", [waiting]],
  [true, "a deleted cluster", [member(1, "Halted", clusterDeleted)]],
  [true, "a volume with data", [halted({ code: "ClusterMissing", details: { expected: "u" } })]],
  [false, "a log without cluster.json", [halted({ code: "ClusterMissing" })]],
  [
    false,
    "a prefix that still has its log",
    [halted({ code: "ClusterDeleted", details: { hasLog: true } })],
  ],
  [false, "a canary with a wrong endpoint", [waiting, member(1, "Primary")]],
  [false, "that canary in a failover", [waiting, member(1, "Standby")]],
  [false, "that canary and a silent primary that serves", [waiting, ...testMembers("U1*")]],
  [false, "silent members", testMembers("U0 U1")],
])("that the prefix is empty is %s with %s", (expected, _what, members) => {
  expect(isPrefixEmpty(members)).toBe(expected);
});

test.each<[FoundingStatus["state"], string, string]>([
  ["Pending", "Starting", "NoPrimary"],
  ["CheckFailed", "BackupsFailing", "NoPrimary"],
  ["HistoryLost", "HistoryLost", "HistoryLost"],
])("a new cluster whose founding is %s has the STATUS %s", (state, phase, reason) => {
  const runs = { founding: { state, message: "Why." } };
  const result = status([waiting], { spec: { backup }, runs });
  expect(result.phase).toBe(phase);
  expect(result.conditions?.[0]).toMatchObject({ status: "False", reason, message: "Why." });
});

test("a recovered cluster keeps no epoch, snapshot or tail of its lost history", () => {
  const lastFailover = { to: "meta-1", cause: "Released", epoch: 9, time: "", milliseconds: {} };
  const successor = { summary: "None", waitsFor: ["meta-1"] };
  const cluster = {
    ...testCluster({ backup }),
    status: { lastFailover, lastSnapshot: { slot: 99 }, successor },
  };
  const result = status([waiting], { cluster, runs: { founding: { state: "Allowed" } } });
  expect([result.lastFailover, result.lastSnapshot, result.successor?.waitsFor]).toEqual([
    undefined,
    undefined,
    undefined,
  ]);
  expect(result.phase).toBe("Starting");
});
