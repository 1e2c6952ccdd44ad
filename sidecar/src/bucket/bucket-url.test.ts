import { expect, test } from "@jest/globals";
import { redactedUrl } from "./bucket-url.ts";

const PLACES = ["s3://user:SECRET@bucket/p", "s3://bucket/p?key=SECRET", "s3://bucket/p#SECRET"];
const urls = PLACES.flatMap((place) =>
  ["#", "?", "@", "/", "#@", "@?"].map((special) =>
    place.replace("SECRET", `hunter${special}hunter`),
  ),
);

test.each(urls)("no part of the secret in %s is shown", (url) => {
  expect(redactedUrl(url)).not.toContain("hunter");
});

test("the bucket and the prefix are shown if they can't be part of a secret", () => {
  expect(redactedUrl("s3://user:hunter@bucket/p?key=hunter")).toBe("***@bucket/p?***");
});
