import { readFile } from "node:fs/promises";
import { join } from "node:path";
import { expect, test } from "@jest/globals";
import { settingsBelow } from "../../runtime/config/schema-walk.ts";
import { referencePages } from "./pages.ts";

const folder = join(import.meta.dirname, "../../../../docs/reference");

test.each(["cli.md", "config.md", "errors.md", "metrics.md", "problems.md"])(
  "docs/reference/%s is what the sources say (else: make docs)",
  async (name) => {
    const pages = await referencePages();
    expect(await readFile(join(folder, name), "utf8")).toBe(pages[name]);
  },
);

async function settingsByTable(): Promise<string[][]> {
  const { "config.md": page = "" } = await referencePages();
  return page
    .split("\n## ")
    .map((section) => [...section.matchAll(/^\| `([^`]+)`/gm)].map(([, path = ""]) => path));
}

test("the first table of settings has at most 25 rows (else: mark one as advanced)", async () => {
  const [first] = await settingsByTable();
  expect(first).toContain("bucket.url");
  expect(first?.length).toBeLessThanOrEqual(25);
});

test("the reference has every setting except those that only the operator sets", async () => {
  const listed = new Set((await settingsByTable()).flat().map((path) => path.split("[]")[0]));
  const missing = settingsBelow().filter(({ path }) => !listed.has(path));
  expect(missing.map(({ path }) => path).toSorted()).toEqual([
    "bootstrap.from.member",
    "bootstrap.needsPermit",
    "election.podUid",
    "election.serviceAccount",
    "probes",
    "settingsFile",
    "syncDirectory",
    "watchdogSocket",
  ]);
});
