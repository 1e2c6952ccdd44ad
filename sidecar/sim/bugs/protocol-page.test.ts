import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "@jest/globals";
import { plantedBugs } from "./planted-bugs.ts";

const docs = join(import.meta.dirname, "../../../docs");
const page = readFileSync(join(docs, "protocol.md"), "utf8");

test("each planted bug that the protocol names exists", () => {
  const names = [...page.matchAll(/Bug:\s+`(\w+)`/g)].map(([, name = ""]) => name);
  expect(names.length).toBeGreaterThan(0);
  expect(names.filter((name) => !(name in plantedBugs))).toEqual([]);
});

test("each function that the protocol names is declared in the file that it links to", () => {
  const links = [...page.matchAll(/\[`(#?\w+)`\]\(([^)]+\.ts)\)/g)];
  const missing = links.filter(([, name = "", path = ""]) => {
    const declaration = new RegExp(`(function\\*?|class|interface|type|async|^ ) ${name}[( ]`, "m");
    return !declaration.test(readFileSync(join(docs, path), "utf8"));
  });
  expect(links.length).toBeGreaterThan(0);
  expect(missing.map(([link]) => link)).toEqual([]);
});
