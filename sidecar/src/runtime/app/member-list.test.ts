import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "@jest/globals";
import { SystemClock } from "../../base/system/system-clock.ts";
import { SystemRandom } from "../../base/system/system-random.ts";
import { problemFrom } from "../../base/testing/test-problems.ts";
import { openBucket } from "../../bucket/open.ts";
import { ListedMembers } from "./member-list.ts";

type Deps = ConstructorParameters<typeof ListedMembers>[0];
const full = problemFrom("Log", "DiskFull", "The disk is full.");

test.each([
  ["Primary", "works", undefined, [], {}],
  ["Primary", "has an error", true, [full], {}],
  ["Primary", "starts its master", true, [], { elapsedMs: 0 }],
  ["Standby", "has an error", undefined, [full], {}],
])(
  "a %s that %s lists itself with isFailing: %s",
  async (role, _what, isFailing, problems, masterStart) => {
    const folder = mkdtempSync(join(tmpdir(), "metamaster-member-list-"));
    const clock = new SystemClock();
    const parts = {
      clock,
      random: new SystemRandom(),
      onRetry: () => undefined,
      onRejected: () => undefined,
    };
    const hedged = await openBucket({ url: `file://${folder}` }, parts);
    const made = {
      member: { problems, status: { member: "a", role: { role }, masterStart } },
      replica: () => ({ bucket: { history: { store: { hedged }, cluster: { uid: "uid" } } } }),
    };
    const deps = { clock, made, leaseMs: 1000, requests: () => undefined } as unknown as Deps;

    try {
      const { members } = await new ListedMembers(deps).list(new AbortController().signal);
      expect(members?.map((each) => each.isFailing)).toEqual([isFailing]);
    } finally {
      await hedged.close();
      rmSync(folder, { recursive: true, force: true });
    }
  },
);
