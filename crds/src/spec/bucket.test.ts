import { expect, test } from "@jest/globals";
import { CLOUD_STORES } from "../../../api/src/stores.ts";
import { bucket } from "./bucket.ts";

test.each(Object.values(CLOUD_STORES))("the resource accepts and documents the URL %s", (url) => {
  expect(bucket.safeParse({ url, originalUrl: url }).error).toBeUndefined();
  expect(bucket.shape.url.description).toContain(url);
});
