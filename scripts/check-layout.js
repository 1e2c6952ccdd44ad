/**
 * Checks the layers of layers.js, the size of folders, and that file names are unique in their
 * package. `make lint` runs it in the project's root. oxlint finds import cycles.
 */
import { existsSync, globSync, readFileSync } from "node:fs";
import { basename, dirname, join, relative } from "node:path";
import { layers } from "./layers.js";

const FILES_MAX = 25;
/** A package can have several programs, and each starts in a main.ts. */
const SHARED_NAMES = new Set(["index.ts", "main.ts"]);
/** Matches `from "./x"`, `import "./x"` and `import("./x")`, also with `type`. */
const IMPORT = /(?:^(?:import|export)\b[^;"=]*?|\bimport\(\s*)"(\.\.?\/[^"]+\.[jt]s)"/gm;

/** @param {string} path */
const isTestCode = (path) => /\.test\.ts$|\/testing\/|^sidecar\/sim\//.test(path);
/** @param {string} path @param {string} part */
const isIn = (path, part) => part === "" || path === part || path.startsWith(`${part}/`);

/** Why `file` may not import `target`, or undefined. @param {string} file @param {string} target */
function importError(file, target) {
  if (!isTestCode(file) && isTestCode(target)) return "Product code may not import test code.";
  let folder = dirname(file);
  while (folder !== "." && !isIn(target, folder)) folder = dirname(folder);
  const table = layers[folder];
  if (table === undefined || folder === dirname(file)) return undefined;
  const row = Object.keys(table.rows)
    .filter((part) => isIn(relative(folder, file), part))
    .toSorted((a, b) => b.length - a.length)[0];
  if (row === undefined) return `Add its folder to the table of ${folder} in scripts/layers.js.`;
  const allowed = [...table.rows[row], ...((isTestCode(file) && table.tests) || [])];
  if (allowed.some((part) => isIn(relative(folder, target), part))) return undefined;
  const names = allowed.length === 0 ? "nothing" : `only ${allowed.join(", ")}`;
  return `${join(folder, row)} may import ${names} of its neighbors. Move the code to a lower layer, or pass it in (scripts/layers.js).`;
}

/** @param {string} file */
function importErrors(file) {
  const text = readFileSync(file, "utf8");
  return [...text.matchAll(IMPORT)].flatMap(({ 1: path, index }) => {
    const error = importError(file, join(dirname(file), path));
    if (error === undefined) return [];
    return [`${file}:${text.slice(0, index).split("\n").length}: imports ${path}. ${error}`];
  });
}

function unusedRows() {
  return Object.entries(layers)
    .flatMap(([folder, { rows }]) => Object.keys(rows).map((row) => join(folder, row)))
    .filter((path) => !existsSync(path))
    .map((path) => `scripts/layers.js: ${path} does not exist. Remove its row.`);
}

/** @param {string[]} files */
function largeFolders(files) {
  const product = files.filter((file) => !isTestCode(file));
  return [...Map.groupBy(product, (file) => dirname(file))]
    .filter(([, { length }]) => length > FILES_MAX)
    .map(
      ([folder, { length }]) =>
        `${folder} has ${length} files of product code, and ${FILES_MAX} are allowed. Move a group of them into a folder of its own.`,
    );
}

/** @param {string[]} files */
function repeatedNames(files) {
  const named = files.filter((file) => !SHARED_NAMES.has(basename(file)));
  return [...Map.groupBy(named, (file) => join(file.split("/")[0], basename(file))).values()]
    .filter((same) => same.length > 1)
    .map((same) => `${same.join(" and ")} have the same name in one package. Rename one.`);
}

/** @param {string} packages */
const sourcesOf = (packages) =>
  globSync(`{${packages}}/**/*.ts`, { exclude: ["**/node_modules"] }).toSorted();

const programs = sourcesOf("crds,sidecar,operator,kubectl");
const errors = [
  ...unusedRows(),
  ...programs.flatMap(importErrors),
  ...largeFolders(programs),
  ...repeatedNames([...programs, ...sourcesOf("e2e,bench")]),
];
for (const error of errors) process.stderr.write(`${error}\n`);
if (errors.length > 0) process.exitCode = 1;
