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

function load(database: string): LoadedConfig {
  const text = `cluster: a
bucket: { url: "s3://bucket", region: x }
dataDirectory: data
databases: [{ name: meta, path: ${database} }]
`;
  const source = { file: join(root, "metamaster.yaml"), assignments: [], environment: {} };
  return parseConfig(text, source);
}

function pathsOf(database: string): readonly string[] {
  const { dataDirectory, databases } = load(database).config;
  return [dataDirectory, ...databases.map(({ path }) => path)];
}

test("a data directory behind a symbolic link, and what is below it, has its real path", () => {
  expect(pathsOf("meta")).toEqual([join(root, "volume"), join(root, "volume", "meta")]);
});

test("a database that is a symbolic link itself keeps its path, so that the member refuses it", () => {
  symlinkSync(join(root, "volume", "other"), join(root, "volume", "linked"));
  expect(pathsOf("linked")).toEqual([join(root, "volume"), join(root, "volume", "linked")]);
});

test("`..` leads out of the configured directory, not out of the one behind the link", () => {
  expect(pathsOf("../meta")).toEqual([join(root, "volume"), join(root, "meta")]);
});
