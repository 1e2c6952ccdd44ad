import { expect, test } from "@jest/globals";
import { parseDuration } from "../../api/src/duration.ts";
import { duration, secretRef } from "./field-types.ts";

const field = duration("", "0s", "99999999h");

test.each([
  ["0s", 0],
  ["007s", 7000],
  ["99999999ms", 99_999_999],
  ["5m", 300_000],
  ["99999999h", 99_999_999 * 3_600_000],
])("the resource accepts %s, and a member reads it as %d ms", (text, ms) => {
  expect(parseDuration(field.parse(text))).toBe(ms);
});

test.each(["", "15", "-1s", "1 s", "1M", "1w", "1h30m", "1s\n"])(
  "the resource and a member both refuse %j",
  (text) => {
    expect(field.safeParse(text).success).toBe(false);
    expect(parseDuration(text)).toBeUndefined();
  },
);

test.each(["s", "s3-creds", "s3.creds", "meta.example.com-tls"])(
  "a Secret can be named %j",
  (name) => {
    expect(secretRef.safeParse({ name }).success).toBe(true);
  },
);

test.each(["", ".a", "a.", "a..b", "a.-b", "a/b", "A"])("a Secret can't be named %j", (name) => {
  expect(secretRef.safeParse({ name }).success).toBe(false);
});
