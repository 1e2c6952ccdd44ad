import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "@jest/globals";

const root = join(import.meta.dirname, "..");
const DESTRUCTIVE =
  /\b(empty|delete|remove|wipe|clear) (the |its |this |your )?data director|\bempty (the|its|this) director|data directory away/i;

test("no text advises an empty data directory without saying what is lost", () => {
  const found = readdirSync(root, { recursive: true, encoding: "utf8" })
    .filter((name) => name.endsWith(".ts") && !/\.test\.ts$|testing\/|only-copy/.test(name))
    .flatMap((name) =>
      readFileSync(join(root, name), "utf8")
        .split("\n")
        .filter((line) => !/^\s*(\/\/|\/?\*)/.test(line) && DESTRUCTIVE.test(line))
        .map((line) => `${name}: ${line.trim()}`),
    );
  // Use `startEmpty` for these.
  expect(found).toEqual([]);
});
