import { expect, test } from "@jest/globals";
import { bucketFailure, firstError, independentWarnings } from "./problems.ts";
import { statusSchema } from "./status.ts";

const status = { role: "Standby", reason: "follows", epoch: 1, since: "2026-01-01T00:00:00Z" };
const error = {
  source: "Later",
  severity: "Error",
  code: "New",
  message: "No.",
  since: status.since,
};

test("a problem of a source that only a later version knows counts by its severity", () => {
  const warning = { ...error, severity: "Warning" };
  const { problems } = statusSchema.parse({
    ...status,
    problems: [warning, { ...error, more: 1 }],
  });
  expect(problems).toEqual([warning, error]);
  expect(firstError(problems)).toEqual(error);
  expect(independentWarnings(problems)).toEqual([warning]);
  expect(bucketFailure(problems)).toBeUndefined();
});

test("a problem without a code is invalid", () => {
  const problems = [{ ...error, code: undefined }];
  expect(statusSchema.safeParse({ ...status, problems }).success).toBe(false);
});
