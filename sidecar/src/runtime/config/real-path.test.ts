import { mkdirSync, mkdtempSync, realpathSync, rmSync, symlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { parseConfig, type LoadedConfig } from "./load-config.ts";

let root: string;

beforeEach(() => {
  root = realpathSync(mkdtempSync(join(tmpdir(), "metamaster-path-")));
  mkdirSync(join(root, "volume", "other"), { recursive: true });
  symlinkSync(join(root, "volume"), join(root, "data"));
});

afterEach(() => rmSync(root, { recursive: true }));

function load(more = ""): LoadedConfig {
  const text = `cluster: a\ndataDirectory: data\nbucket: { url: "s3://bucket", ${more} }`;
  const source = { file: join(root, "metamaster.yaml"), assignments: [], environment: {} };
  return parseConfig(text, source);
}

test("a data directory behind a symbolic link has its real path", () => {
  expect(load().config.dataDirectory).toBe(join(root, "volume"));
});

test("keys that a link hides in the data directory are refused, too", () => {
  expect(() => load("encryptionKeysDirectory: volume/other")).toThrow("must not be replicated");
});

/** Two names of the same folder. */
const NAMES = ["data", "volume"];
const STORES = [
  "bucket: { url: URL }",
  "bucket: { url: s3://bucket }\nbackup: { bucket: { url: URL } }",
  "bucket: { url: s3://bucket }\nbootstrap: { from: { url: URL } }",
];
const cells = STORES.flatMap((store) =>
  NAMES.flatMap((data) => NAMES.map((folder) => [store, folder, data] as const)),
);

test.each(cells)("%j is refused in %s if the data directory is %s", (store, folder, data) => {
  const settings = store.replace("URL", `file://${root}/${folder}/bucket`);
  const text = `cluster: a\ndataDirectory: ${data}\n${settings}`;
  const source = { file: join(root, "metamaster.yaml"), assignments: [], environment: {} };
  expect(() => parseConfig(text, source)).toThrow("overlaps with dataDirectory");
});
