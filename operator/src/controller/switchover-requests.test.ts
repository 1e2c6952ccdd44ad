import type { V1Pod } from "@kubernetes/client-node";
import { expect, test } from "@jest/globals";
import { ManualClock } from "../../../sidecar/src/base/testing/test-clock.ts";
import type { Member } from "../members/member.ts";
import { testMember } from "../testing/test-members.ts";
import { nothing, wait, type Action } from "./action.ts";
import { SwitchoverRequests } from "./switchover-requests.ts";

const to = (target: string): Action => ({ type: "Switchover", target, message: "" });
const behind = wait("SwitchingOver", "m-1 is behind");

/** The primary whose sidecar has refused the last request for this reason. */
function primary(refused: string | undefined, uid = "uid-0"): Member {
  const annotations = refused === undefined ? {} : { "metamaster.io/switchover-refused": refused };
  const pod: V1Pod = { metadata: { name: "m-0", uid, annotations } };
  return testMember(0, "Primary", { pod });
}

/** `Switchover`, `Nothing`, `Wait`, or `no by m-1` for a refusal. */
function textOf(action: Action): string {
  const [, target = "", reason = ""] =
    (action.type === "Wait" && /switch over to (\S+): (.*?)\. The/.exec(action.message)) || [];
  return reason === "" ? action.type : `${reason} by ${target}`;
}

class Requests {
  readonly clock = new ManualClock();
  readonly #requests = new SwitchoverRequests({
    clock: this.clock,
    writer: { patch: async () => undefined },
  });

  /** One reconciliation: what is done, and what the status shows. */
  async reconcile(seconds: number, action: Action, member: Member): Promise<[string, string]> {
    this.clock.advance(seconds * 1000 - this.clock.monotonicMs());
    const paced = this.#requests.pace(action, member);
    if (paced.action.type === "Switchover") {
      await this.#requests.request(paced.action.target, member);
    }
    return [textOf(paced.action), textOf(paced.shown)];
  }
}

/** Seconds, the next action, the refusal on the pod; then what is done and what is shown. */
type Step = readonly [number, Action, string | undefined, string, string];

test.each<[string, readonly Step[]]>([
  ["an accepted request", [[0, to("m-1"), undefined, "Switchover", "Switchover"]]],
  [
    "a refused request is repeated after 30 s, and the refusal is shown until another answer",
    [
      [0, to("m-1"), undefined, "Switchover", "Switchover"],
      [1, to("m-1"), "no", "no by m-1", "no by m-1"],
      [30, to("m-1"), "no", "no by m-1", "no by m-1"],
      [31, to("m-1"), "no", "Switchover", "no by m-1"],
      [32, to("m-1"), undefined, "Switchover", "no by m-1"],
      [33, to("m-1"), "no", "no by m-1", "no by m-1"],
      [62, to("m-1"), "no", "Switchover", "no by m-1"],
      [63, to("m-1"), "never", "never by m-1", "never by m-1"],
      [64, nothing, undefined, "Nothing", "Nothing"],
      [65, to("m-1"), undefined, "Switchover", "Switchover"],
      [66, to("m-1"), "never", "never by m-1", "never by m-1"],
    ],
  ],
  [
    "a refusal is remembered while the switchover has to wait",
    [
      [0, to("m-1"), undefined, "Switchover", "Switchover"],
      [1, to("m-1"), "no", "no by m-1", "no by m-1"],
      [2, behind, undefined, "Wait", "Wait"],
      [3, to("m-1"), "no", "no by m-1", "no by m-1"],
    ],
  ],
  [
    "another target waits for the same pause, and its refusal is shown as its own",
    [
      [0, to("m-1"), undefined, "Switchover", "Switchover"],
      [1, to("m-1"), "no", "no by m-1", "no by m-1"],
      [2, to("m-2"), "no", "no by m-1", "no by m-1"],
      [31, to("m-2"), "no", "Switchover", "no by m-1"],
      [31.5, to("m-2"), "no", "no by m-1", "no by m-1"],
      [33, to("m-2"), "no", "no by m-2", "no by m-2"],
    ],
  ],
  [
    "an old refusal on the pod is not an answer to a new request",
    [
      [0, to("m-1"), "old", "Switchover", "Switchover"],
      [1, to("m-1"), undefined, "Switchover", "Switchover"],
      [2, to("m-1"), "no", "no by m-1", "no by m-1"],
      [3, nothing, undefined, "Nothing", "Nothing"],
      [4, to("m-2"), "no", "Switchover", "Switchover"],
    ],
  ],
])("%s", async (_what, steps) => {
  const requests = new Requests();
  for (const [seconds, action, refused, done, shown] of steps) {
    expect(await requests.reconcile(seconds, action, primary(refused))).toEqual([done, shown]);
  }
});

/** The seconds at which a switchover is requested if the refusal never disappears from the pod. */
async function requestTimes(
  seconds: number,
  targetAt: (second: number) => string,
): Promise<number[]> {
  const requests = new Requests();
  const times: number[] = [];
  for (let second = 0; second < seconds; second++) {
    const [done] = await requests.reconcile(second, to(targetAt(second)), primary("no"));
    if (done === "Switchover") times.push(second);
  }
  return times;
}

test("a refusal that stays on the pod doesn't make the pauses shorter", async () => {
  expect(await requestTimes(100, () => "m-1")).toEqual([0, 31, 61, 91]);
});

test("a best target that keeps changing doesn't make the pauses shorter", async () => {
  const times = await requestTimes(300, (second) => `m-${1 + (second % 2)}`);
  expect(times.length).toBeGreaterThan(8);
  expect(times.length).toBeLessThan(12);
});

test("a new primary has not refused anything yet", async () => {
  const requests = new Requests();
  await requests.reconcile(0, to("m-1"), primary(undefined));
  expect(await requests.reconcile(1, to("m-1"), primary("no"))).toEqual(["no by m-1", "no by m-1"]);
  const next = primary(undefined, "uid-2");
  expect(await requests.reconcile(2, to("m-1"), next)).toEqual(["Switchover", "Switchover"]);
});
