/**
 * Checks the layers and public files of layers.js, the size of folders, that file names are unique
 * in their package, and that exported functions and classes have a docstring. `make lint` runs it
 * in the project's root. oxlint finds import cycles.
 */
import { existsSync, globSync, readFileSync } from "node:fs";
import { basename, dirname, join, relative } from "node:path";
import { layers, publicFiles } from "./layers.js";

/** It builds the parts of all modules, so it may import their private files. */
const WIRING = "sidecar/src/runtime/app";
const FILES_MAX = 25;
/** A package can have several programs, and each starts in a main.ts. */
const SHARED_NAMES = new Set(["index.ts", "main.ts"]);
/** Matches `from "./x"`, `import "./x"` and `import("./x")`, also with `type`. */
const IMPORT = /(?:^(?:import|export)\b[^;"=]*?|\bimport\(\s*)"(\.\.?\/[^"]+\.[jt]s)"/gm;
/** Matches an exported function, class or arrow constant, unless a docstring ends above it. */
const UNDOCUMENTED =
  /(?<!\*\/\n(?:\/\/.*\n)*)^export (?:(?:async |abstract )?(?:function\*?|class)|const(?= \w+(?::.*)? =\s+(?:async )?[(<][^;]*=>)) (\w+)/gm;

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

/** The entries of `publicFiles` that no import has used yet. */
const unused = new Set(
  Object.entries(publicFiles).flatMap(([module, names]) =>
    names.map((name) => `${module}/${name}`),
  ),
);

/** Why `target` is closed to `file`, or undefined. @param {string} file @param {string} target */
function privateError(file, target) {
  const module = Object.keys(publicFiles).find((each) => isIn(target, each));
  if (module === undefined || isIn(file, module)) return undefined;
  if (isTestCode(file) || isIn(file, WIRING)) return undefined;
  const path = relative(module, target).replace(/\.ts$/, "");
  const name = publicFiles[module].find((each) => isIn(path, each));
  if (name === undefined) {
    return `It is private to ${module}/. Use a public file, or add it to \`publicFiles\` in scripts/layers.js.`;
  }
  unused.delete(`${module}/${name}`);
  return undefined;
}

/** @param {string} file */
function importErrors(file) {
  const text = readFileSync(file, "utf8");
  return [...text.matchAll(IMPORT)].flatMap(({ 1: path, index }) => {
    const target = join(dirname(file), path);
    const error = importError(file, target) ?? privateError(file, target);
    if (error === undefined) return [];
    return [`${file}:${text.slice(0, index).split("\n").length}: imports ${path}. ${error}`];
  });
}

/** @param {string} file */
function missingDocstrings(file) {
  if (isTestCode(file)) return [];
  const text = readFileSync(file, "utf8");
  return [...text.matchAll(UNDOCUMENTED)].map(
    ({ 1: name, index }) =>
      `${file}:${text.slice(0, index).split("\n").length}: ${name} has no docstring. Add one that first says what it is for.`,
  );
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

const programs = sourcesOf("api,crds,sidecar,operator,kubectl");
const errors = [
  ...unusedRows(),
  ...programs.flatMap(importErrors),
  ...[...unused].map(
    (name) => `scripts/layers.js: no other module imports ${name}. Remove it from \`publicFiles\`.`,
  ),
  ...programs.flatMap(missingDocstrings),
  ...largeFolders(programs),
  ...repeatedNames([...programs, ...sourcesOf("e2e,bench")]),
];
for (const error of errors) process.stderr.write(`${error}\n`);
if (errors.length > 0) process.exitCode = 1;
