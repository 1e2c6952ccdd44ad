import { expect, test } from "@jest/globals";
import { JumpingClock } from "../../base/testing/test-clock.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { Master } from "../../member/master.ts";
import { stopLeftMaster } from "./stop-left-master.ts";
import { silent } from "../../base/testing/silent-logger.ts";
import { testProblems } from "../../base/testing/test-problems.ts";
import type { Problem } from "../../../../api/src/problems.ts";

/** Stops a master that survives so many attempts; returns how many were made and what was shown. */
async function stopAfter(
  failures: number,
  signal: AbortSignal,
): Promise<{ attempts: number; shown: (readonly Problem[])[] }> {
  let attempts = 0;
  const problems = testProblems();
  const shown: (readonly Problem[])[] = [];
  const stop: Master["stop"] = async () => {
    shown.push(problems.list());
    if (++attempts <= failures) {
      throw new MetaMasterError("MasterWillNotDie", "process 7 still runs");
    }
    return { code: undefined, signal: undefined };
  };
  await stopLeftMaster(
    {
      master: { stop },
      isRunning: true,
      graceMs: 1000,
      clock: new JumpingClock(),
      logger: silent,
      problems,
    },
    signal,
  );
  return { attempts, shown: [...shown, problems.list()] };
}

test("a master that does not end is stopped again, and the status says why", async () => {
  const { attempts, shown } = await stopAfter(3, new AbortController().signal);
  expect(attempts).toBe(4);
  const message = expect.stringContaining("process 7 still runs");
  const listed = [{ source: "Sync", code: "MasterWillNotDie", message }];
  expect(shown).toMatchObject([[], listed, listed, listed, []]);
});

test("the master is stopped although this process was told to stop before", async () => {
  expect((await stopAfter(0, AbortSignal.abort(new Error("SIGTERM")))).attempts).toBe(1);
  await expect(stopAfter(1, AbortSignal.abort(new Error("SIGTERM")))).rejects.toThrow("SIGTERM");
});
