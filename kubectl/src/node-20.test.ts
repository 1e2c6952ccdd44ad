import { expect, test } from "@jest/globals";
import { withResolvers } from "./node-20.ts";

test("the replacement of Promise.withResolvers resolves and rejects", async () => {
  const one = withResolvers<number>();
  const two = withResolvers<number>();
  one.resolve(1);
  two.reject(new Error("no"));
  expect(await one.promise).toBe(1);
  await expect(two.promise).rejects.toThrow("no");
});
