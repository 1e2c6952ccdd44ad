/**
 * Lays out what runs in a container below TARGET/app: bundled programs, launchers, and the packages
 * that can't be bundled, found as Node finds them. The Dockerfile and the images of the end-to-end
 * tests are both made by it: what is tested is what is shipped.
 *
 * node scripts/app-tree.js TARGET WORKSPACE... (built and installed before)
 */
import { cpSync, existsSync, mkdirSync, readFileSync, readdirSync } from "node:fs";
import { dirname, join, relative, resolve } from "node:path";
import { bundle, NOT_BUNDLED, SIDECAR } from "./bundle.js";

const project = resolve(import.meta.dirname, "..");
const [target, ...workspaces] = process.argv.slice(2);
if (target === undefined || workspaces.length === 0) {
  throw new Error("usage: node scripts/app-tree.js TARGET WORKSPACE...");
}
const app = join(resolve(target), "app");

/** @param {string} from @param {string} to @param {(path: string) => boolean} wanted */
function copy(from, to, wanted) {
  mkdirSync(dirname(to), { recursive: true });
  cpSync(from, to, { recursive: true, filter: wanted });
}

/** Neither tests nor what only they need. @param {string} path */
function isCode(path) {
  return !/\.map$|\.d\.ts$|\.test\.js$|\/testing(\/|$)/.test(path);
}

/** Neither sources nor pages, nor what is for other machines. @param {string} path */
function isNeeded(path) {
  const [, platform] = /\/prebuilds\/([^/]+)/.exec(path) ?? [];
  if (platform !== undefined && platform !== `${process.platform}-${process.arch}`) return false;
  if (/\/(licen[cs]e|notice)[^/]*$/i.test(path)) return true;
  return !/\.(map|md|ts|flow)$/.test(path) || /\.[mc]?js$/.test(path);
}

/** @param {string} name @param {string} from */
function resolvePackage(name, from) {
  for (let folder = from; ; folder = dirname(folder)) {
    const at = join(folder, "node_modules", name);
    if (existsSync(join(at, "package.json"))) return at;
    if (folder === project || folder === dirname(folder)) return undefined;
  }
}

/** @type {Set<string>} */
const packages = new Set();
/** Packages that are parts of a bundle. @type {Set<string>} */
const parts = new Set();

/** Adds what a folder's package needs. @param {string} folder @param {Set<string>} found */
function visit(folder, found) {
  const {
    dependencies = {},
    optionalDependencies = {},
    peerDependencies = {},
    peerDependenciesMeta = {},
  } = JSON.parse(readFileSync(join(folder, "package.json"), "utf8"));
  const peers = Object.keys(peerDependencies).filter(
    (name) => peerDependenciesMeta[name]?.optional !== true,
  );
  for (const name of [...Object.keys({ ...dependencies, ...optionalDependencies }), ...peers]) {
    if (!name.startsWith("@metamaster/")) add(name, folder, found, name in optionalDependencies);
  }
}

/**
 * Adds a package and what it needs.
 *
 * @param {string} name @param {string} folder @param {Set<string>} found @param {boolean}
 *   isOptional
 */
function add(name, folder, found, isOptional = false) {
  const at = resolvePackage(name, folder);
  if (at === undefined) {
    // An optional one is of another platform.
    if (isOptional) return;
    throw new Error(`${name}, which ${folder} needs, is not installed: run \`make deps\``);
  }
  if (found.has(at)) return;
  found.add(at);
  visit(at, found);
}

copy(join(project, "package.json"), join(app, "package.json"), () => true);
for (const workspace of workspaces) {
  const folder = join(project, workspace);
  const built = join(project, "dist", workspace, "src");
  if (!existsSync(built)) throw new Error(`${built} is not there: run \`make build\``);
  const code = join(app, "dist", workspace, "src");
  if (workspace === "operator") {
    // The Kubernetes library has 27 MB of sources, which would stay in memory.
    bundle({ entryPoints: [join(built, "main.js")], outfile: join(code, "main.js") });
    visit(folder, parts);
    visit(join(project, "api"), parts);
    continue;
  }
  if (workspace === "sidecar") {
    copy(SIDECAR, join(app, "dist/sidecar/app"), (path) => !path.endsWith(".json"));
    visit(folder, parts);
    visit(join(project, "api"), parts);
    for (const name of NOT_BUNDLED) add(name, folder, packages);
  } else {
    copy(built, code, isCode);
    visit(folder, packages);
  }
  copy(join(folder, "package.json"), join(app, workspace, "package.json"), () => true);
  const launchers = join(folder, "bin");
  if (existsSync(launchers)) copy(launchers, join(app, workspace, "bin"), () => true);
}
// What holds others first.
for (const at of [...packages].toSorted((a, b) => a.length - b.length)) {
  const to = join(app, relative(project, at));
  if (!existsSync(to)) copy(at, to, isNeeded);
}
// Scanners find the parts of a bundle by these files.
for (const at of parts) {
  for (const name of readdirSync(at).filter((each) =>
    /^(package\.json|licen[cs]e.*|notice.*)$/i.test(each),
  )) {
    const to = join(app, relative(project, at), name);
    if (!existsSync(to)) copy(join(at, name), to, () => true);
  }
}
