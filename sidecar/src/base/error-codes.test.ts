import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "@jest/globals";
import { errorCodes, errorCodesByPart } from "./error-codes.ts";

const root = join(import.meta.dirname, "..");

const sources = readdirSync(root, { recursive: true, encoding: "utf8" })
  .filter((name) => name.endsWith(".ts") && !name.endsWith(".test.ts"))
  .filter((name) => !name.includes("testing/") && !name.includes("error-codes"))
  .map((name) => readFileSync(join(root, name), "utf8"));

test("lists no code that the sources don't use", () => {
  const text = sources.join("\n");
  expect(Object.keys(errorCodes).filter((code) => !text.includes(`"${code}"`))).toEqual([]);
});

test("every code is in exactly one part", () => {
  const inParts = Object.values(errorCodesByPart).flatMap((codes) => Object.keys(codes));
  expect(inParts).toEqual(Object.keys(errorCodes));
});

test.each(Object.entries(errorCodesByPart))(
  "%s: codes are sorted, texts are sentences",
  (_part, codes) => {
    const names = Object.keys(codes);
    expect(names).toEqual(names.toSorted());
    for (const [code, { meaning, remedy }] of Object.entries(codes)) {
      expect(code).toMatch(/^([A-Z][a-z]+)+$/);
      expect(meaning).toMatch(/^[A-Z`].*\.$/);
      expect(remedy).toMatch(/^[A-Z].*[.?`]$/);
      expect(remedy).not.toContain("](");
    }
  },
);
