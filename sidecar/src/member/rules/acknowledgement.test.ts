import { expect, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import { barrier } from "../term/barrier.ts";
import { barrierRefusal, type PrimaryFacts } from "./acknowledgement.ts";

const leading: PrimaryFacts = {
  member: "a",
  role: { role: "Primary", writable: true },
  epoch: 3,
  isFenced: false,
  leadershipMs: 1,
  bucketProblem: undefined,
};
const absent = new MetaMasterError("DatabaseMissing", "There is no database.");

const objections: readonly (readonly [Partial<PrimaryFacts>, string])[] = [
  [{ role: { role: "Fencing", writable: false } }, "NotPrimary"],
  [{ isFenced: true }, "NotPrimary"],
  [{ leadershipMs: 0 }, "NotPrimary"],
  [{ bucketProblem: new Error("an object is lost") }, "BarrierFailed"],
];

test.each(["Configured", "Existing"] as const)("a primary acknowledges %s databases", (scope) => {
  expect(barrierRefusal(leading, scope, { absent: undefined })).toBeUndefined();
});

test("only a barrier for the configured databases needs all of them", () => {
  expect(barrierRefusal(leading, "Existing", { absent })).toBeUndefined();
  expect(barrierRefusal(leading, "Configured", { absent })).toMatchObject({ cause: absent });
});

test.each(objections)("%j refuses every barrier", (change, code) => {
  for (const scope of ["Configured", "Existing"] as const) {
    expect(barrierRefusal({ ...leading, ...change }, scope, { absent: undefined })).toMatchObject({
      code,
    });
  }
});

test.each(objections)("%j counts after the wait, not before it", async (change, code) => {
  const { signal } = new AbortController();
  const across = (before: PrimaryFacts, after: PrimaryFacts): Promise<unknown> => {
    const primary = {
      signal,
      facts: before,
      ship: async () => {
        await Promise.resolve();
        primary.facts = after;
        return { position: { slot: 7, chain: "" }, waitedMs: 2, absent: undefined };
      },
    };
    return barrier(primary, "Configured", signal);
  };
  await expect(across(leading, { ...leading, ...change })).rejects.toMatchObject({ code });
  await expect(across({ ...leading, ...change }, leading)).resolves.toMatchObject({ waitedMs: 2 });
});
