/**
 * Checks that scripts/removals.md lists each call that removes or overwrites a file, an object, a
 * pod or a volume. `make lint` runs it in the project's root.
 */
import { globSync, readFileSync } from "node:fs";

const PAGE = "scripts/removals.md";
const SOURCES = [
  "{api,sidecar,operator,kubectl}/src/**/*.ts",
  "sidecar/bin/*",
  "sidecar/native/**/*.[ch]",
  "examples/demo/*.ts",
];
/** Tests, and the generators of the documentation. */
const NOT_SHIPPED = /\.test\.ts$|\/testing\/|\/docs(\.ts$|\/)/;

const CALLS = [
  /\b(rm|rmdir|unlink|rename|f?truncate|cp|copyFile|writeFile)(Sync|at)?\(/,
  /\b(removeTree|removeOwn|removeNamed|writeFileAtomic|createWriteStream|displace)\(/,
  /\b(staging\.replace|client\.remove|deleteObject|deleteLabeled|putFile)\(/,
  /\b(bucket|target|inner|retrying)\.put\(/,
  // That of a Map or Set has one argument, and is not awaited.
  /\.delete\([^()]*,|(await [\w.#]+|\b(bucket|writer|pod))\.delete\(/,
  /method: "DELETE"|type: "DeletePod",|\bO_TRUNC\b|\bopen(Sync)?\([^()]*"w\+?"|\brm -/,
];
const CALL = new RegExp(CALLS.map(({ source }) => source).join("|"), "g");
const COMMENT = /\/\*[\s\S]*?\*\/|^\s*(\/\/|# ).*/gm;
/** A function or a method of such a name. */
const DECLARATION = /\b(function|async) #?\w+\(|#\w+\(|^ *\w+\(\w+: /gm;

/** @param {string} file */
function countCalls(file) {
  const code = readFileSync(file, "utf8").replaceAll(COMMENT, "").replaceAll(DECLARATION, "(");
  return code.match(CALL)?.length ?? 0;
}

const files = globSync(SOURCES).filter((file) => !NOT_SHIPPED.test(file));
/** The page names a file by the end of its path, followed by the number of its calls. */
const listed = [...readFileSync(PAGE, "utf8").matchAll(/`([\w/.-]+)` \((\d+)\)/g)];
const errors = [
  ...files.toSorted().flatMap((file) => {
    const calls = countCalls(file);
    const rows = listed.filter(([, name]) => `/${file}`.endsWith(`/${name}`));
    const known = rows.reduce((sum, [, , count]) => sum + Number(count), 0);
    return calls === known
      ? []
      : `${file} has ${calls} calls that remove or overwrite something, but ${PAGE} lists ${known}. Say there what evidence each call has.`;
  }),
  ...listed
    .filter(([, name]) => !files.some((file) => `/${file}`.endsWith(`/${name}`)))
    .map(([, name]) => `${PAGE} lists ${name}, which does not exist. Remove it.`),
];
for (const error of errors) process.stderr.write(`${error}\n`);
if (errors.length > 0) process.exitCode = 1;
