import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "@jest/globals";
import { resource } from "../../crds/src/resource.ts";
import { ConfigDocument } from "../../sidecar/src/runtime/config/document.ts";
import { checkMemberConfig, parseConfig } from "../../sidecar/src/runtime/config/load-config.ts";

const read = (path: string): string => readFileSync(join(import.meta.dirname, path), "utf8");
const files = readdirSync(import.meta.dirname).filter((file) => file.endsWith(".yaml"));

function memberConfig(text: string, file: string) {
  const loaded = parseConfig(text, { file, assignments: [], environment: {} });
  checkMemberConfig(loaded);
  return loaded.config;
}

test.each(files)("%s is a valid configuration or MetaMasterCluster", (file) => {
  const text = read(file);
  const cluster = text.split("\n---\n").find((each) => each.includes("kind: MetaMasterCluster"));
  const { dataDirectory } =
    cluster === undefined
      ? memberConfig(text, file)
      : resource.parse(new ConfigDocument(file, cluster).value).spec;
  expect(dataDirectory).toMatch(/^\/./);
});

test("the table of services links to every file", () => {
  const table = read("../../docs/guides/your-master.md");
  expect(files.filter((file) => !table.includes(`examples/masters/${file}`))).toEqual([]);
});
