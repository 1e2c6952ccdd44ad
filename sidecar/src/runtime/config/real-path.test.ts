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
