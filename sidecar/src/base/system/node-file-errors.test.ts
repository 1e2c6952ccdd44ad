import { expect, test } from "@jest/globals";
import { fileError } from "./node-file-errors.ts";

test("a file system without hard links is not reported as a problem of a socket", () => {
  const message = "ENOTSUP: operation not supported on socket, link";
  const error = Object.assign(new Error(message), { code: "ENOTSUP" });
  expect(fileError(error, "link /a to", "/b")).toMatchObject({
    message: "Could not link /a to /b: the file system does not support this.",
    hint: expect.stringContaining("hard links"),
  });
});
