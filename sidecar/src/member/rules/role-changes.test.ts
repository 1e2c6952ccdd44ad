import { expect, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import type { Role } from "../role-board.ts";
import { World } from "../testing/member-world.ts";
import { assertRoleChange } from "./role-changes.ts";

const terms = {
  none: undefined,
  leading: { epoch: 2, isFenced: false, leadershipMs: 1 },
  fenced: { epoch: 2, isFenced: true, leadershipMs: 1 },
  late: { epoch: 2, isFenced: false, leadershipMs: 0 },
  older: { epoch: 1, isFenced: false, leadershipMs: 1 },
};

/** With `+` the role is writable. */
function stateOf(text: string): { role: Role; writable: boolean; epoch: number } {
  return { role: text.replace("+", "") as Role, writable: text.endsWith("+"), epoch: 2 };
}

test.each<[string, string, keyof typeof terms, string?]>([
  ["Syncing", "Standby", "none"],
  ["Promoting", "Promoting+", "leading"],
  ["Promoting+", "Primary+", "late"],
  ["Primary+", "Fencing", "fenced"],
  ["Halted", "Fencing", "none"],
  ["Fencing", "Halted", "fenced"],
  ["Syncing", "Primary+", "leading", "Primary follows Syncing"],
  ["Primary+", "Standby", "none", "Standby follows Primary"],
  ["Primary+", "Syncing", "none", "Syncing follows Primary"],
  ["Fencing", "Standby", "none", "Standby follows Fencing"],
  ["Promoting", "Standby", "leading", "Standby has a term"],
  ["Fencing", "Syncing", "fenced", "Syncing has a term"],
  ["Promoting", "Primary", "leading", "not writable"],
  ["Primary+", "Fencing+", "leading", "Fencing is writable"],
  ["Promoting", "Promoting+", "none", "without its term"],
  ["Promoting", "Promoting+", "older", "without its term"],
  ["Promoting", "Promoting+", "fenced", "without leadership"],
  ["Promoting", "Primary+", "late", "without leadership"],
])("%s to %s with the term %s", (...[from, to, term, failure]) => {
  const change = (): void => assertRoleChange(stateOf(from), stateOf(to), terms[term]);
  if (failure === undefined) change();
  else expect(change).toThrow(failure);
});

test("after a failed assertion a primary stops its master, reports it, and starts again", async () => {
  const world = new World();
  const a = world.machine("a").start();
  await world.until(() => a.role === "Primary");
  a.member.setProbation(() => {
    throw new MetaMasterError("AssertionFailed", "It is wrong.");
  });
  await world.until(() => a.role === "Syncing");
  expect(a.master.running).toBe(false);
  expect(a.member.problems).toContainEqual(expect.objectContaining({ code: "AssertionFailed" }));
  a.member.setProbation(() => undefined);
  await world.until(() => a.role === "Primary");
  expect(a.problems).toBeUndefined();
  world.close();
});
