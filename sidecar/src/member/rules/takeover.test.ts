import { describe, expect, test } from "@jest/globals";
import { codeOf, MetaMasterError } from "../../base/errors.ts";
import type { Candidacy } from "../election/election.ts";
import {
  isOwnEpoch,
  standbyStep,
  wantsToLead,
  whyNotCandidate,
  type CandidateFacts,
  type StandbyFacts,
} from "./takeover.ts";

const fit: CandidateFacts = {
  reconciled: "Following",
  mayBeginEmpty: false,
  replicatedFiles: 1,
  steppedDown: false,
  hasUndo: false,
  masterError: undefined,
  loadError: undefined,
  diskError: undefined,
  hasJoined: true,
  electionError: undefined,
  pause: undefined,
  unreadMs: 0,
  leaseMs: 15_000,
};
const masterError = new MetaMasterError("MasterNotHeld", "x");
const loadError = new MetaMasterError("MasterLoading", "x");
const diskError = new MetaMasterError("DiskFull", "x");
const electionError = new MetaMasterError("LedElsewhere", "x");
const pause = new MetaMasterError("MasterKeepsFailing", "x");
const candidacy: Candidacy = { reason: "LeaseExpired", detectMs: 0, leaseMs: 0 };

const candidates: [Partial<CandidateFacts>, string | undefined][] = [
  [{}, undefined],
  [{ reconciled: "Empty", mayBeginEmpty: true, replicatedFiles: 0 }, undefined],
  [{ mayBeginEmpty: true, replicatedFiles: 0 }, undefined],
  [{ reconciled: "Empty", replicatedFiles: 0 }, "AdoptionPending"],
  [{ replicatedFiles: 0 }, "AdoptionPending"],
  [{ replicatedFiles: 0, hasUndo: true }, "AdoptionPending"],
  [{ reconciled: "Adoptable", replicatedFiles: 0 }, undefined],
  [{ reconciled: "Ahead", replicatedFiles: 0, steppedDown: true }, undefined],
  [{ masterError }, "MasterNotHeld"],
  [{ masterError, reconciled: "Ahead" }, undefined],
  [{ masterError, reconciled: "Ahead", steppedDown: true }, "MasterNotHeld"],
  [{ masterError, hasUndo: true }, undefined],
  [{ loadError }, "MasterLoading"],
  [{ loadError, diskError }, "DiskFull"],
  [{ diskError }, "DiskFull"],
  [{ diskError, reconciled: "Ahead", hasUndo: true }, "DiskFull"],
  [{ electionError }, "LedElsewhere"],
  [{ pause }, "MasterKeepsFailing"],
  [{ pause, reconciled: "Ahead" }, "MasterKeepsFailing"],
  [{ pause, hasUndo: true }, undefined],
  [{ hasJoined: false }, "StandbyStarting"],
  [{ unreadMs: 9999, leaseMs: 3000 }, undefined],
  [{ unreadMs: 10_000, leaseMs: 3000 }, "LogUnread"],
  [{ unreadMs: 39_000, leaseMs: 60_000 }, undefined],
  [{ unreadMs: 40_000, leaseMs: 60_000 }, "LogUnread"],
];

test.each(candidates)("a standby with %j: %s", (facts, expected) => {
  const why = whyNotCandidate({ ...fit, ...facts });
  expect(why && codeOf(why)).toBe(expected);
});

test("a load doesn't hide that the cluster is led elsewhere", () => {
  expect(whyNotCandidate({ ...fit, loadError, electionError })).toBe(electionError);
});

test.each([
  ["Ahead", false, true],
  ["Ahead", true, false],
  ["Following", false, false],
  ["Empty", false, false],
  ["Adoptable", false, false],
] as const)(
  "may claim without a lease: %s, stepped down %s: %s",
  (reconciled, steppedDown, expected) => {
    expect(isOwnEpoch({ reconciled, steppedDown })).toBe(expected);
  },
);

describe("the next step", () => {
  const idle: StandbyFacts = {
    candidate: fit,
    isAtEnd: true,
    tails: "None",
    silence: undefined,
    mayBeLeading: false,
    yields: false,
    mayHoldLease: false,
  };
  const named = { hasPolledSince: true, isNamed: true, isLong: false };
  const unnamed = { ...named, isNamed: false };
  const unfit = { ...fit, masterError };
  const [later, atOnce] = [false, true].map((pollsAtOnce) => ({ action: "Wait", pollsAtOnce }));
  const [asSuccessor, asCandidate] = ["Successor", "Candidate"].map((as) => ({
    action: "Release",
    as,
  }));

  test.each<[string, Partial<StandbyFacts>, boolean, unknown]>([
    ["the primary lives", {}, false, later],
    ["the log has more", { isAtEnd: false }, false, atOnce],
    ["the lease has run out", {}, true, { action: "Claim", candidacy }],
    ["it can't take over", { candidate: unfit }, true, later],
    [
      "it no longer can",
      { candidate: unfit, mayHoldLease: true },
      true,
      { action: "LeaveElection" },
    ],
    ["its master loads", { candidate: { ...fit, loadError } }, true, later],
    [
      "its master loads, and it has a tail",
      { candidate: { ...fit, loadError }, tails: "Own" },
      true,
      asCandidate,
    ],
    [
      "only the election objects",
      { candidate: { ...fit, electionError }, mayHoldLease: true },
      false,
      later,
    ],
    [
      "its poll was slow",
      { candidate: { ...fit, unreadMs: 60_000 }, mayHoldLease: true },
      true,
      { action: "Claim", candidacy },
    ],
    ["it has a tail, and may still grant", { tails: "Own", mayBeLeading: true }, true, later],
    [
      "the primary answers after accept-loss",
      { tails: "GivenUp", mayBeLeading: true },
      true,
      later,
    ],
    ["it has a tail", { tails: "Own" }, true, asCandidate],
    ["it has a tail and no master", { tails: "Own", candidate: unfit }, true, asCandidate],
    ["it has a tail, and the primary lives", { tails: "Own" }, false, later],
    ["a person gives up the tails", { tails: "GivenUp" }, true, asCandidate],
    ["others have the tails", { tails: "Others" }, true, later],
    [
      "others have just got them",
      { tails: "Others", mayHoldLease: true },
      false,
      { action: "LeaveElection" },
    ],
    ["the pings stop", { silence: named }, false, asSuccessor],
    ["the pings stop, with a tail", { silence: named, tails: "Own" }, false, asSuccessor],
    [
      "the pings stop, with a damaged tail",
      { silence: named, tails: "GivenUp" },
      false,
      { action: "HangUp" },
    ],
    [
      "the pings stop after the poll",
      { silence: { ...named, hasPolledSince: false } },
      true,
      asSuccessor,
    ],
    [
      "an unread entry may name it",
      { silence: { ...unnamed, hasPolledSince: false } },
      true,
      atOnce,
    ],
    ["the pings stop, and the log has more", { silence: named, isAtEnd: false }, true, atOnce],
    ["the lease has run out in an outage", { yields: true }, true, later],
    ["the pings have stopped in an outage", { yields: true, silence: named }, true, later],
    ["it has a tail after an outage", { yields: true, tails: "Own" }, true, later],
    [
      "a person gives up the tails after one",
      { yields: true, tails: "GivenUp" },
      true,
      asCandidate,
    ],
    [
      "it has won the Lease before an outage",
      { yields: true, mayHoldLease: true },
      true,
      { action: "LeaveElection" },
    ],
    ["it was not named", { silence: unnamed }, false, { action: "HangUp" }],
    ["it may be named yet", { silence: unnamed, isAtEnd: false }, false, atOnce],
    [
      "a busy log doesn't name it",
      { silence: { ...unnamed, isLong: true }, isAtEnd: false },
      false,
      { action: "HangUp" },
    ],
  ])("%s", (_name, facts, isVacant, expected) => {
    expect(standbyStep({ ...idle, ...facts }, isVacant ? candidacy : undefined)).toEqual(expected);
  });

  test("no combination claims after tails, without the election, or against `whyNotCandidate`", () => {
    const both = [false, true];
    const silences = both.flatMap((hasPolledSince) =>
      both.flatMap((isNamed) => both.map((isLong) => ({ hasPolledSince, isNamed, isLong }))),
    );
    const all = candidates.flatMap(([facts]) =>
      (["None", "Own", "GivenUp", "Others"] as const).flatMap((tails) =>
        [undefined, ...silences].flatMap((silence) =>
          both.map((isAtEnd) => ({
            ...idle,
            candidate: { ...fit, ...facts },
            tails,
            silence,
            isAtEnd,
          })),
        ),
      ),
    );
    const wrong = all.filter((facts) => {
      const { candidate, tails, silence, isAtEnd } = facts;
      const isSuccessor = silence?.isNamed === true && isAtEnd;
      const alone = standbyStep(facts, undefined).action;
      const elected = standbyStep(facts, candidacy).action;
      const isFit = [undefined, electionError].some(
        (each) => each === whyNotCandidate({ ...candidate, unreadMs: 0 }),
      );
      if (alone === "Claim" || (alone === "Release" && !isSuccessor)) return true;
      if (elected === "Claim") return !isFit || tails !== "None" || !wantsToLead(facts);
      if (elected === "Release") return tails === "Others";
      return isFit && tails === "None" && silence === undefined;
    });
    expect(wrong).toEqual([]);
  });
});
