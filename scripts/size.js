/**
 * `make size`: prints how large the product is, and fails above the figures in sizes.json.
 * `--write` lowers each figure to the present size, and raises none.
 */
import { globSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { errorCodes } from "../sidecar/src/base/error-codes.ts";
import { schemaRoot } from "../sidecar/src/runtime/config/schema-walk.ts";
import { codeLinesOf } from "./code-lines.js";

const LIMITS = "scripts/sizes.json";
const PROTOCOL = "docs/protocol.md";
/** Lines are stored rounded up, so that not every commit has to change the file. */
const ROUND_LINES = 100;

/** @param {string[]} files */
const linesOf = (files) => files.reduce((sum, file) => sum + codeLinesOf(file), 0);

const productFiles = globSync(
  ["{sidecar,operator,kubectl,crds,api}/**/*.{ts,js,c,sh,html}", "sidecar/bin/*"],
  { exclude: ["**/node_modules", "**/*.test.ts", "**/testing", "sidecar/sim"] },
);

/** @param {typeof schemaRoot} node @returns {number} */
const settingsOf = ({ children, element }) =>
  children.length === 0
    ? element
      ? settingsOf(element)
      : 1
    : children.reduce((sum, child) => sum + settingsOf(child), 0);

const protocol = readFileSync(PROTOCOL, "utf8");
const linked = [...protocol.matchAll(/\]\(([^)]+\.ts)\)/g)].map(([, path]) => join("docs", path));
const lines = {
  "lines of product code": linesOf(productFiles),
  "lines of the core": linesOf([...new Set(linked)]),
  "words of the protocol": protocol.split(/\s+/).filter((word) => /\w/.test(word)).length,
};
const counts = {
  settings: settingsOf(schemaRoot),
  "error codes": Object.keys(errorCodes).length,
};

const limits = JSON.parse(readFileSync(LIMITS, "utf8"));
if (process.argv.includes("--write")) {
  for (const [name, size] of Object.entries({ ...lines, ...counts })) {
    const rounded = name in lines ? Math.ceil(size / ROUND_LINES) * ROUND_LINES : size;
    limits[name] = Math.min(limits[name], rounded);
  }
  writeFileSync(LIMITS, `${JSON.stringify(limits, null, 2)}\n`);
}
for (const [name, size] of Object.entries({ ...lines, ...counts })) {
  process.stdout.write(`${name.padEnd(22)} ${String(size).padStart(6)} of ${limits[name]}\n`);
  if (size <= limits[name]) continue;
  process.stderr.write(
    `There are more ${name} than ${LIMITS} allows. Remove some. Raise the figure only by what an issue grants.\n`,
  );
  process.exitCode = 1;
}
