import { expect, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import { ManualClock } from "../../base/testing/test-clock.ts";
import { BarrierWaits } from "../term/barrier-waits.ts";
import { PendingBarrier, type Barrier } from "../term/barrier.ts";
import { barrierRefusal, type PrimaryFacts } from "./acknowledgement.ts";

const leading: PrimaryFacts = {
  member: "a",
  role: { role: "Primary", writable: true },
  epoch: 3,
  isFenced: false,
  leadershipMs: 1,
  hasOpenedDatabase: true,
  bucketProblem: undefined,
};
const absent = new MetaMasterError("DatabaseMissing", "There is no database.");

const objections: readonly (readonly [Partial<PrimaryFacts>, string])[] = [
  [{ role: { role: "Fencing", writable: false } }, "NotPrimary"],
  [{ isFenced: true }, "NotPrimary"],
  [{ leadershipMs: 0 }, "NotPrimary"],
  [{ bucketProblem: new Error("an object is lost") }, "BarrierFailed"],
];

test.each(["Reply", "Sync", "Call"] as const)("a primary acknowledges a %s", (caller) => {
  expect(barrierRefusal(leading, caller, { absent: undefined })).toBeUndefined();
});

test("only the barrier of a sync succeeds while a database is missing", () => {
  expect(barrierRefusal(leading, "Sync", { absent })).toBeUndefined();
  expect(barrierRefusal(leading, "Call", { absent })).toMatchObject({ cause: absent });
});

test("only a reply needs a master that has opened a database", () => {
  const facts = { ...leading, hasOpenedDatabase: false };
  const refusals = (["Reply", "Sync", "Call"] as const).map((caller) =>
    barrierRefusal(facts, caller, { absent: undefined }),
  );
  expect(refusals).toMatchObject([{ cause: { code: "DatabaseUnopened" } }, undefined, undefined]);
});

test.each(objections)("%j refuses every barrier", (change, code) => {
  for (const caller of ["Reply", "Sync", "Call"] as const) {
    expect(barrierRefusal({ ...leading, ...change }, caller, { absent: undefined })).toMatchObject({
      code,
    });
  }
});

test.each(objections)("%j counts after the wait, not before it", async (change, code) => {
  const { signal } = new AbortController();
  const across = (before: PrimaryFacts, after: PrimaryFacts): Promise<unknown> => {
    const primary = {
      facts: before,
      lose: () => undefined,
      untilLeads: async () => undefined,
      inspectIfDue: () => undefined,
      findUnprotected: () => undefined,
      recordAcknowledged: () => undefined,
    };
    const clock = new ManualClock();
    const resolvers = Promise.withResolvers<Barrier>();
    const request = { caller: "Call", signal, resolvers } as const;
    const barrier = new PendingBarrier(primary, new BarrierWaits(clock, 1000), request);
    clock.advance(2);
    primary.facts = after;
    barrier.resolve({ position: { slot: 7, chain: "" }, absent: undefined, unprotectedFiles: [] });
    return resolvers.promise;
  };
  await expect(across(leading, { ...leading, ...change })).rejects.toMatchObject({ code });
  await expect(across({ ...leading, ...change }, leading)).resolves.toMatchObject({ waitedMs: 2 });
});
