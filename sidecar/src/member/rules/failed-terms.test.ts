import { expect, test } from "@jest/globals";
import type { Failure } from "../../../../api/src/failure-causes.ts";
import type { EntryKind, Operation, ReadEntry } from "../../log/format/entry.ts";
import { FailedTerms } from "./failed-terms.ts";

const config = { reservedMs: 1000, startMsMax: 100_000, triesAfterRestart: false };
const reason: Failure = {
  cause: "Exited",
  code: "1",
  reason: "it exited with code 1: 12:00 no such table",
};

function failureOf(member: string, terms: number, why: Failure): Operation {
  return {
    type: "failure",
    member,
    terms,
    ...why,
    code: why.code ?? "",
    isRollout: why.isRollout ?? false,
  };
}

function entry(kind: EntryKind, slot: number, failures: readonly Operation[] = []): ReadEntry {
  const header = {
    version: 1 as const,
    cluster: "",
    slot,
    epoch: 1,
    kind,
    previous: "",
    writer: { member: "x", nonce: "x" },
    wallTimeMs: 0,
    more: false,
    sequences: [],
  };
  return { header, operations: failures, position: { slot, chain: "" }, size: 1 };
}

/** The pause of each member after these failures, in this order. */
function pauses(failures: readonly (readonly [string, number, Failure])[]): readonly number[] {
  const operations = failures.map((each) => failureOf(...each));
  return ["a", "b", "c"].map((member) => {
    const failed = new FailedTerms({ ...config, member });
    failed.observe(entry("release", 7, operations), 0);
    return failed.pauseMs(0);
  });
}

test("members that have not failed don't wait, and the last one that has goes first", () => {
  expect(pauses([["a", 1, reason]])).toEqual([1000, 0, 0]);
  const [a = 0, b = 0, c = 0] = pauses([
    ["a", 1, reason],
    ["b", 1, { ...reason, reason: "another wording" }],
  ]);
  expect([b, c]).toEqual([1000, 0]);
  expect(a).toBeGreaterThan(b);
});

test.each<Partial<Failure>>([
  { code: "2" },
  { code: undefined },
  { cause: "Unhealthy" },
  { isRollout: true },
])("members take turns if their failures differ: %o", (other) => {
  const [a = 0, b = 0] = pauses([
    ["a", 1, { ...reason, ...other }],
    ["b", 1, reason],
  ]);
  expect(a).toBeLessThan(b);
});

test("the pause doubles with each further term, up to a limit", () => {
  expect([2, 3, 4, 50].map((terms) => pauses([["a", terms, reason]])[0])).toEqual([
    2000, 4000, 8000, 8000,
  ]);
});

test("a member that a switchover names does not wait, and neither does a restarted one outside a pod", () => {
  const failure = failureOf("a", 5, reason);
  const named = new FailedTerms({ ...config, member: "a" });
  named.observe(entry("release", 1, [{ type: "handover", to: "a", untilMs: 0 }, failure]), 0);
  expect(named.pauseMs(0)).toBe(0);
  const restarted = new FailedTerms({ ...config, member: "a", triesAfterRestart: true });
  restarted.observe(entry("release", 1, [failure]), 0);
  expect(restarted.pauseMs(0)).toBe(0);
  restarted.recordOwnFailure(reason);
  expect(restarted.pauseMs(0)).toBe(8000);
});

test("a term that lasts, and a release without failures, begin a new round", () => {
  const failure = failureOf("b", 1, reason);
  const failed = new FailedTerms({ ...config, member: "a" });
  failed.observe(entry("release", 1, [failure]), 0);
  failed.observe(entry("claim", 2), 10);
  failed.observe(entry("wal", 3), 20);
  expect(failed.recordOwnFailure(reason).map(({ member }) => member)).toEqual(["b", "a"]);
  failed.observe(entry("wal", 4), 200_000);
  expect(failed.recordOwnFailure(reason).map(({ member }) => member)).toEqual(["a"]);
  failed.observe(entry("release", 5, [failure]), 200_001);
  failed.observe(entry("release", 6), 200_002);
  expect(failed.members).toEqual([]);
});
