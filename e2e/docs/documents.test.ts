import { existsSync } from "node:fs";
import { dirname, join } from "node:path";
import { describe, expect, test } from "@jest/globals";
import { resource } from "../../crds/src/resource.ts";
import { buildProgram as buildPlugin } from "../../kubectl/src/program.ts";
import { buildProgram } from "../../sidecar/src/tools/cli/program.ts";
import { documentedClusters, fencesOf, filesOf, project, textOf } from "./documents.ts";

const pages = filesOf("**/*.md");

/** The anchor that GitHub generates for a heading. */
function slug(heading: string): string {
  return heading
    .toLowerCase()
    .replaceAll(/[^\p{L}\p{N} _-]/gu, "")
    .replaceAll(" ", "-");
}

function anchorsOf(path: string): ReadonlySet<string> {
  const headings = textOf(path)
    .split("\n")
    .flatMap((line) => /^#{1,6} (.*)$/.exec(line)?.[1] ?? []);
  return new Set(headings.map(slug));
}

function brokenLinks(path: string): string[] {
  // Brackets and parentheses in code are not links.
  const text = textOf(path)
    .replaceAll(/^( *)```[^]*?^ *```/gm, "")
    .replaceAll(/`[^`\n]*`/g, "");
  return [...text.matchAll(/\]\(([^)\s]+)\)/g)].flatMap(([, link = ""]) => {
    if (/^[a-z]+:/.test(link)) return [];
    const [target = "", anchor] = link.split("#");
    const at = target === "" ? path : join(dirname(path), target);
    if (!existsSync(join(project, at))) return [link];
    return anchor !== undefined && at.endsWith(".md") && !anchorsOf(at).has(anchor) ? [link] : [];
  });
}

test.each(pages)("%s has no broken relative link", (path) => expect(brokenLinks(path)).toEqual([]));

describe("the MetaMasterCluster is valid in", () => {
  test.each(documentedClusters())("%s", (_where, cluster) => {
    const parsed = resource.safeParse(cluster);
    expect(parsed.success ? [] : parsed.error.issues).toEqual([]);
  });
});

const program = buildProgram(() => Promise.resolve(), {} as Parameters<typeof buildProgram>[1]);
const plugin = buildPlugin(() => Promise.resolve(), "0");

/** Returns what is wrong with a command line of either program, undefined if it is valid. */
function problemOf(line: string): string | undefined {
  const ours = line.split(/ -- | \||; |&& |>/)[0] ?? "";
  const isPlugin = line.startsWith("kubectl");
  const words = ours
    .trim()
    .split(/\s+/)
    .slice(isPlugin ? 2 : 1);
  let command = isPlugin ? plugin : program;
  while (words[0] !== undefined && command.commands.length > 0) {
    const name = words.shift();
    const next = command.commands.find((each) => each.name() === name);
    if (next === undefined) return `no command ${name} in: ${line}`;
    command = next;
  }
  const known = new Set(["--help", ...command.options.flatMap(({ short, long }) => [short, long])]);
  const flag = words
    .map((word) => word.split("=")[0])
    .find((word) => word?.startsWith("-") && !known.has(word));
  return flag === undefined ? undefined : `no ${flag} in: ${line}`;
}

/** Returns the lines of a page's code blocks that a reader may paste into a shell. */
function shellLinesOf(path: string): readonly string[] {
  return fencesOf(path)
    .filter(({ language }) => ["", "sh", "bash", "console"].includes(language))
    .flatMap(({ text }) => text.replaceAll("\\\n", " ").split("\n"));
}

// An interactive zsh, the shell of macOS, passes such a comment to the command as arguments.
test.each(pages)("%s has no comment after a command", (path) =>
  expect(shellLinesOf(path).filter((line) => /\S\s+#(\s|$)/.test(line))).toEqual([]),
);

// Otherwise an image from a Mac is for arm64 only, and doesn't start on most clouds' nodes.
test("each image that the documentation pushes is built for both processors", () => {
  const pushes = pages.flatMap(shellLinesOf).filter((line) => /\bdocker\b.*\bpush\b/.test(line));
  expect(pushes).not.toEqual([]);
  expect(pushes.filter((line) => !line.includes("--platform linux/amd64,linux/arm64"))).toEqual([]);
});

/** The `metamaster` commands in code blocks and in backquotes. */
function commandsOf(path: string): readonly string[] {
  const fenced = shellLinesOf(path).flatMap(
    (line) => /(?:^\s*|-- |\$ )((?:kubectl )?metamaster [a-z].*)$/.exec(line)?.[1] ?? [],
  );
  const quoted = [...textOf(path).matchAll(/`((?:kubectl )?metamaster [a-z][^`\n]*)`/g)].map(
    ([, line = ""]) => line,
  );
  return [...fenced, ...quoted].filter((line) => !/^metamaster (operator|help)\b/.test(line));
}

test.each(pages)("%s shows only commands and flags that exist", (path) =>
  expect(commandsOf(path).flatMap((line) => problemOf(line) ?? [])).toEqual([]),
);

test("an unknown command or flag is detected", () => {
  expect(problemOf("metamaster status --output json")).toBeUndefined();
  expect(problemOf("metamaster log tail")).toContain("no command tail");
  expect(problemOf("metamaster switchover --now")).toContain("no --now");
  expect(problemOf("kubectl metamaster backup meta")).toContain("no command meta");
});

test("the documentation mentions only make targets that exist", () => {
  const targets = new Set(
    [...textOf("Makefile").matchAll(/^([a-z][a-z0-9.-]*):/gm)].map(([, t]) => t),
  );
  const shown = pages.flatMap((path) => {
    const fenced = fencesOf(path).flatMap(({ text }) => [
      ...text.matchAll(/^make ([a-z0-9.-]+)/gm),
    ]);
    const quoted = [...textOf(path).matchAll(/`make ([a-z0-9.-]+)[^`\n]*`/g)];
    return [...fenced, ...quoted].map(([, target]) => ({ path, target }));
  });
  expect(shown.length).toBeGreaterThan(10);
  expect(shown.filter(({ target }) => !targets.has(target))).toEqual([]);
});

test("the README shows how to run a cluster, the demo and the tests", () => {
  const [commands, _picture, cluster, kubernetes] = fencesOf("README.md");
  expect(cluster?.text).toContain("kind: MetaMasterCluster");
  expect(kubernetes?.text).toMatch(/^helm install .*\nkubectl apply .*\nkubectl scale .*$/);
  expect(commands?.text).toMatch(/^make demo\nmake test$/);
});

test("the guide to reads on standbys shows the tested example", () => {
  const shown = fencesOf("docs/guides/hot-standby.md").find(({ language }) => language === "cpp");
  const example = textOf("examples/standby-reads/replicated.h").replaceAll(/^ {2}/gm, "");
  expect(example).toContain(shown?.text.trim());
});

test("alerts and dashboard use only documented metrics", () => {
  const tables = ["docs/reference/metrics.md", "docs/reference/operator-metrics.md"]
    .map(textOf)
    .join("\n");
  const known = new Set([...tables.matchAll(/^\| `(metamaster_\w+)`/gm)].map(([, name]) => name));
  for (const path of [
    "charts/metamaster/files/alerts.yaml",
    "charts/metamaster/files/dashboard.json",
  ]) {
    const used = [...textOf(path).matchAll(/\bmetamaster_[a-z_]+/g)]
      .map(([name]) => name.replace(/_(bucket|sum|count)$/, ""))
      .filter((name) => name !== "metamaster_cluster");
    expect(used.length).toBeGreaterThan(5);
    expect([path, used.filter((name) => !known.has(name))]).toEqual([path, []]);
  }
});

test("every alert has one section in Troubleshooting", () => {
  const alerts = [...textOf("charts/metamaster/files/alerts.yaml").matchAll(/- alert: (\w+)/g)];
  const sections = [...textOf("docs/runbooks/README.md").matchAll(/^### (MetaMaster\w+)$/gm)];
  expect(sections.map(([, name = ""]) => name).toSorted()).toEqual(
    alerts.map(([, name = ""]) => name).toSorted(),
  );
});
