import { expect, test } from "@jest/globals";
import { filesOf, textOf } from "./documents.ts";

/** The targets that a script or a workflow calls, outside its comments. */
function makeTargetsOf(path: string): string[] {
  const code = textOf(path).replaceAll(/(^|\s)#.*$/gm, "");
  return [...code.matchAll(/\bmake((?: +[a-z][a-z0-9.-]*)+)/g)].flatMap(([, targets = ""]) =>
    targets.trim().split(/ +/),
  );
}

test("the GitHub workflows call only make targets that CI also runs", () => {
  const tested = new Set([".ci/run", "e2e/release/release.kube.test.ts"].flatMap(makeTargetsOf));
  const called = filesOf(".github/workflows/*.{yml,yaml}").flatMap((path) =>
    makeTargetsOf(path).map((target) => ({ path, target })),
  );
  expect(called).toContainEqual({ path: ".github/workflows/site.yml", target: "site" });
  expect(called.filter(({ target }) => !tested.has(target))).toEqual([]);
});
