import { expect, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import { JumpingClock } from "../../base/testing/test-clock.ts";
import { podView, type PodView } from "./own-pod.ts";
import { silent } from "../../base/testing/silent-logger.ts";
import { PodWatch } from "./pod-watch.ts";
import { testProblems } from "../../base/testing/test-problems.ts";
import type { Problem } from "../../../../api/src/problems.ts";

function view(annotations: PodView["annotations"] = {}, isTerminating = false): PodView {
  return { ...podView({}), annotations, isTerminating };
}

type Sight = PodView | "gone" | "away";

/** What happens in each watch, one after the other; then this watch is over, undecided. */
async function watching(...watches: readonly (readonly Sight[])[]): Promise<{
  gone: number;
  watch: PodWatch;
  slept: readonly number[];
  listed: readonly Problem[];
}> {
  const over = new AbortController();
  const clock = new JumpingClock();
  // No watch lasts long enough for a timer.
  clock.after = () => ({ cancel: () => undefined });
  const problems = testProblems();
  let listed: readonly Problem[] = [];
  let next = 0;
  let gone = 0;
  async function* changes(): AsyncGenerator<PodView | undefined> {
    const sights = watches[next];
    next += 1;
    if (sights === undefined) {
      listed = problems.list();
      over.abort(new Error("enough"));
      throw over.signal.reason;
    }
    for (const sight of sights) {
      if (sight === "away") throw new MetaMasterError("KubeUnavailable", "away");
      yield sight === "gone" ? undefined : sight;
    }
  }
  const watch = new PodWatch({
    pod: { changes },
    clock,
    logger: silent,
    problems,
    onGone: () => (gone += 1),
  });
  await watch.run(over.signal);
  return { gone, watch, slept: clock.slept, listed };
}

test("a pod is gone after two reads in a row have not found it", async () => {
  expect(await watching([view(), "gone"], ["gone"])).toMatchObject({ gone: 1, slept: [2000] });
  expect(await watching(["gone"], ["gone"])).toMatchObject({ gone: 1 });
});

test.each([
  ["one read", [["gone"]]],
  ["found again in between", [["gone"], [view(), "gone"]]],
  ["an API server that is unavailable in between", [["gone"], ["away"], ["gone"]]],
  ["an unavailable API server", [["away"], ["away"], ["away"]]],
] as const)("a pod is not gone after %s", async (_how, watches) => {
  expect(await watching(...watches)).toMatchObject({ gone: 0 });
});

test("a watch that keeps failing is a problem, even if each first read succeeds", async () => {
  const failing = [view(), "away"] as const;
  expect(await watching(failing)).toMatchObject({ listed: [] });
  expect(await watching(failing, failing, failing, failing)).toMatchObject({
    slept: [500, 1000, 2000, 4000],
    listed: [{ source: "Pod", code: "KubeUnavailable" }],
  });
});

test("the last state is kept for new readers", async () => {
  const { watch } = await watching([view({ n: 1 }), view({ n: 2 }), "away"]);
  const views = watch.views(new AbortController().signal);
  expect(await views.next()).toEqual({ done: false, value: view({ n: 2 }) });
});

test.each([
  ["is being deleted", [view(), view({}, true), "away"], true],
  ["is gone at once", [view(), "gone"], true],
  ["lives", [view(), "away"], false],
  ["is unknown", ["away"], false],
] as const)("the pod %s: is it terminating?", async (_how, sights, expected) => {
  const { watch } = await watching(sights);
  const isTerminating = watch.untilTerminating(AbortSignal.abort(new Error("no"))).then(
    () => true,
    () => false,
  );
  expect(await isTerminating).toBe(expected);
});
