import { expect, test } from "@jest/globals";
import { silent } from "../../base/testing/silent-logger.ts";
import { JumpingClock } from "../../base/testing/test-clock.ts";
import { testProblems } from "../../base/testing/test-problems.ts";
import { WalRetention, type WalRetentionDeps } from "./wal-retention.ts";

const END_MS = 30_000;

test.each([
  { hasTails: false, isBehind: false, takesWrites: true, measurements: 1 },
  { hasTails: true, isBehind: false, takesWrites: true, measurements: 2 },
  { hasTails: true, isBehind: true, takesWrites: false, measurements: 2 },
  { hasTails: true, isBehind: true, takesWrites: true, measurements: undefined },
])(
  "too much WAL is given up at measurement $measurements (tails: $hasTails, behind: $isBehind, writes continue: $takesWrites)",
  async ({ takesWrites, measurements, ...backlog }) => {
    const clock = new JumpingClock();
    const startMs = clock.monotonicMs();
    let measured = 0;
    let givenUpAt: number | undefined;
    const wals = {
      peek: async () => {
        if (takesWrites) retention.recordRoundDurable();
        if (clock.monotonicMs() - startMs > END_MS) retention.stop();
      },
      dropUnshipped: async () => void (givenUpAt ??= measured),
    };
    const retainedBytes = async () => {
      measured++;
      return { wals: 101, tables: 0 };
    };
    const retention = new WalRetention(clock, { maxDelayMs: 1, maxRetainedBytes: 100 }, {
      databases: () => [{ wals }],
      links: { retainedBytes },
      backlog,
      isGroupOpen: () => false,
      problems: testProblems(silent),
    } as unknown as WalRetentionDeps);

    await retention.run(new AbortController().signal);
    expect(measured).toBeGreaterThan(2);
    expect(givenUpAt).toBe(measurements);
  },
);
