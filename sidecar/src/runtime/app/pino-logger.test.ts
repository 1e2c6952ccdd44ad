import { expect, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import { adaptPinoLogger, pinoLogger, prettyStream } from "./pino-logger.ts";

function capture(): {
  logger: ReturnType<typeof adaptPinoLogger>;
  lines: Record<string, unknown>[];
} {
  const lines: Record<string, unknown>[] = [];
  const logger = pinoLogger(
    { level: "Info", format: "Json", member: "alpha" },
    { write: (text: string) => void lines.push(JSON.parse(text) as Record<string, unknown>) },
  );
  return { logger: adaptPinoLogger(logger), lines };
}

test("a line has level, time, member, fields and a message; lower levels are left out", () => {
  const { logger, lines } = capture();
  logger.debug({}, "too much");
  logger.info({ slot: 7, sequence: 12345678901234567890n }, "durable");
  expect(lines).toEqual([
    {
      level: "info",
      time: expect.stringMatching(/^\d{4}-.*Z$/),
      member: "alpha",
      slot: 7,
      sequence: "12345678901234567890",
      msg: "durable",
    },
  ]);
});

test("an error is logged without the fields that an HTTP client adds", () => {
  const { logger, lines } = capture();
  const cause = Object.assign(new Error("denied, X-Amz-Signature=deadbeef&x"), {
    request: { headers: { authorization: "secret-header" } },
  });
  logger.warn(
    {
      err: new MetaMasterError("BucketAccessDenied", "refused", {
        cause,
        hint: "check",
        details: { key: "log/1", size: 5n },
      }),
    },
    "no access",
  );
  logger.error({ err: cause }, "odd: Authorization: Bearer abcdef");
  expect(lines[0]).toMatchObject({
    err: {
      code: "BucketAccessDenied",
      kind: "invalid",
      message: "refused",
      hint: "check",
      details: { key: "log/1", size: "5" },
    },
  });
  expect(lines[1]).toMatchObject({ err: { message: expect.stringContaining("denied") } });
  const all = JSON.stringify(lines);
  for (const secret of ["deadbeef", "secret-header", "abcdef"]) expect(all).not.toContain(secret);
});

test("readable lines have rounded numbers", async () => {
  let text = "";
  const stream = await prettyStream({ write: (line) => void (text += line) }, false);
  stream.write(JSON.stringify({ msg: "promoted", phases: { claimMs: 0.2745589999999538 } }));
  expect(text).toContain('promoted {"phases":{"claimMs":0.275}}');
});
