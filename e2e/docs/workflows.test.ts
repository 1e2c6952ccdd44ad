import { expect, test } from "@jest/globals";
import { parse } from "yaml";
import { filesOf, textOf } from "./documents.ts";

/** The targets that a script or a workflow calls, outside its comments. */
function makeTargetsOf(path: string): string[] {
  const code = textOf(path).replaceAll(/(^|\s)#.*$/gm, "");
  return [...code.matchAll(/\bmake((?: +[a-z][a-z0-9.-]*)+)/g)].flatMap(([, targets = ""]) =>
    targets.trim().split(/ +/),
  );
}

/** These take too long for .ci/run, so only the scheduled workflow calls them. */
const LONG_TARGETS = ["all-tests", "damage", "faults", "long-outage", "outages", "models"];

test("the GitHub workflows call only make targets that CI also runs, and the long ones", () => {
  const tested = new Set([".ci/run", "e2e/release/release.kube.test.ts"].flatMap(makeTargetsOf));
  const called = filesOf(".github/workflows/*.{yml,yaml}").flatMap((path) =>
    makeTargetsOf(path).map((target) => ({ path, target })),
  );
  expect(called).toContainEqual({ path: ".github/workflows/site.yml", target: "site" });
  const others = called.filter(({ target }) => !tested.has(target));
  expect(new Set(others.map(({ target }) => target))).toEqual(new Set(LONG_TARGETS));
});

test("a release waits for ci.yml, and not for the long tests", () => {
  expect(parse(textOf(".github/workflows/release.yml"))).toMatchObject({
    jobs: {
      ci: { uses: "./.github/workflows/ci.yml" },
      image: { needs: "ci" },
      release: { needs: "image" },
    },
  });
});
