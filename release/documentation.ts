/** The documentation and the completions that come with the command `metamaster`. */
import { existsSync, globSync } from "node:fs";
import { cp, mkdir, readFile, writeFile } from "node:fs/promises";
import { dirname, join, relative } from "node:path";
import { root } from "../e2e/chart/helm.ts";
import { buildProgram } from "../sidecar/src/tools/cli/program.ts";
import { bashCompletion, fishCompletion, zshCompletion } from "./completions.ts";
import { VERSION } from "./files.ts";

const SHIPPED = [
  "README.md",
  "LICENSE",
  "CHANGELOG.md",
  "SECURITY.md",
  "ARCHITECTURE.md",
  "docs",
  "examples",
];
/** The site's tools, and what runs only in a clone. */
const LEFT_OUT =
  /(^|\/)(\.|node_modules$)|^docs\/(public|package.*\.json)$|^examples\/demo$|\.test\.ts$/;
/** Code comes first, because brackets in it are no link. */
const CODE_OR_LINK = /```[^]*?```|`[^`]*`|\[((?:`[^`]*`|[^\]`])*)\]\(([^)\s]+)\)/g;

const isShipped = (path: string): boolean => !LEFT_OUT.test(relative(root, path));
const nothing = (): void => undefined;

/** `homepage` may be empty. */
export async function addDocumentation(folder: string, homepage: string): Promise<void> {
  for (const name of SHIPPED) {
    await cp(join(root, name), join(folder, name), { recursive: true, filter: isShipped });
  }
  for (const page of globSync(["*.md", "{docs,examples}/**/*.md"], { cwd: folder })) {
    const text = await readFile(join(folder, page), "utf8");
    await writeFile(join(folder, page), withoutDeadLinks(text, page, folder, homepage));
  }
}

/** A link to a file that is not shipped leads to the repository, or else becomes plain text. */
function withoutDeadLinks(text: string, page: string, folder: string, homepage: string): string {
  return text.replaceAll(CODE_OR_LINK, (all, label: string, link: string | undefined) => {
    if (link === undefined || /^([a-z]+:|#)/.test(link)) return all;
    const target = join(dirname(page), link);
    if (existsSync(join(folder, target.replace(/#.*/, "")))) return all;
    return homepage === "" ? label : `[${label}](${homepage}/blob/v${VERSION}/${target})`;
  });
}

/** Each file has the name that its shell looks for. */
export async function addCompletions(folder: string): Promise<void> {
  const signals = { onStop: nothing, onDefect: nothing, exit: nothing };
  const program = buildProgram(() => Promise.resolve(), signals);
  const files = {
    "metamaster.bash": bashCompletion(program),
    _metamaster: zshCompletion(program),
    "metamaster.fish": fishCompletion(program),
  };
  await mkdir(join(folder, "completions"));
  for (const [name, text] of Object.entries(files)) {
    await writeFile(join(folder, "completions", name), text);
  }
}
