/**
 * `make size`: prints how large the sidecar is, and fails above the figures in sizes.json. With
 * `--write` it stores the present figures there.
 */
import { globSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { errorCodes } from "../sidecar/src/base/error-codes.ts";
import { schemaRoot } from "../sidecar/src/runtime/config/schema-walk.ts";
import { publicFiles } from "./layers.js";

const LIMITS = "scripts/sizes.json";
const PROTOCOL = "docs/protocol.md";
/** Lines are stored rounded up, so that not every commit has to change the file. */
const ROUND_LINES = 100;

/** @param {string[]} files */
const linesOf = (files) =>
  files.reduce((sum, file) => sum + readFileSync(file, "utf8").split("\n").length - 1, 0);

/** @param {string} folder */
const productFiles = (folder) =>
  globSync(`${folder}/**/*.ts`).filter((file) => !/\.test\.ts$|\/testing\//.test(file));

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
  ...Object.fromEntries(
    Object.keys(publicFiles).map((name) => [
      `lines of ${name}/`,
      linesOf(productFiles(`sidecar/src/${name}`)),
    ]),
  ),
  "lines of the core": linesOf([PROTOCOL, ...new Set(linked)]),
  "words of the protocol": protocol.split(/\s+/).filter((word) => /\w/.test(word)).length,
};
const counts = {
  settings: settingsOf(schemaRoot),
  "error codes": Object.keys(errorCodes).length,
};

if (process.argv.includes("--write")) {
  const rounded = Object.entries(lines).map(([name, size]) => [
    name,
    Math.ceil(size / ROUND_LINES) * ROUND_LINES,
  ]);
  writeFileSync(
    LIMITS,
    `${JSON.stringify({ ...Object.fromEntries(rounded), ...counts }, null, 2)}\n`,
  );
}
const limits = JSON.parse(readFileSync(LIMITS, "utf8"));
for (const [name, size] of Object.entries({ ...lines, ...counts })) {
  process.stdout.write(`${name.padEnd(22)} ${String(size).padStart(6)} of ${limits[name]}\n`);
  if (size <= limits[name]) continue;
  process.stderr.write(
    `There are more ${name} than ${LIMITS} allows. Remove some, or run \`make size ARGS=--write\` and say why in the commit.\n`,
  );
  process.exitCode = 1;
}
