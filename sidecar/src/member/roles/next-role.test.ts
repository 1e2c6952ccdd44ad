import { expect, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import { Problems } from "../../base/problems.ts";
import { SystemClock } from "../../base/system/system-clock.ts";
import { silent } from "../../base/testing/silent-logger.ts";
import { EMPTY_FILE_SET } from "../../log/format/file-set.ts";
import { afterPollError } from "./next-role.ts";

test.each([
  [true, "Syncing"],
  [undefined, undefined],
])("a standby with a full disk restores only if that makes room (%s)", (needsRestore, role) => {
  const deps = { clock: new SystemClock(), logger: silent };
  const error = new MetaMasterError("DiskFull", "No space is left.", { details: { needsRestore } });
  const next = afterPollError(
    { ...deps, problems: new Problems(deps) },
    EMPTY_FILE_SET.position,
    error,
  );
  expect(next?.to).toBe(role);
});
