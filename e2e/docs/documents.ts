import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { parseAllDocuments } from "yaml";

export const project = join(import.meta.dirname, "..", "..");

const isGenerated = (path: string): boolean => /(^|\/)(node_modules|dist|\.cache)(\/|$)/.test(path);

/** The files of the repository that match a glob pattern. */
export function filesOf(pattern: string): readonly string[] {
  return globSync(pattern, { cwd: project, exclude: isGenerated }).toSorted();
}

export const textOf = (path: string): string => readFileSync(join(project, path), "utf8");

export interface Fence {
  readonly path: string;
  readonly language: string;
  readonly text: string;
  /** Starts at 1. */
  readonly line: number;
}

/** The code blocks of a page, without their indentation. */
export function fencesOf(path: string): readonly Fence[] {
  const fences: Fence[] = [];
  let open: { indent: number; language: string; line: number; lines: string[] } | undefined;
  for (const [index, line] of textOf(path).split("\n").entries()) {
    const [, indent = "", language = ""] = /^( *)```(\w*)/.exec(line) ?? [];
    const isMark = line.trimStart().startsWith("```");
    if (open === undefined) {
      if (isMark) open = { indent: indent.length, language, line: index + 1, lines: [] };
    } else if (isMark) {
      fences.push({ path, language: open.language, line: open.line, text: open.lines.join("\n") });
      open = undefined;
    } else {
      open.lines.push(line.slice(open.indent));
    }
  }
  if (open !== undefined) throw new Error(`${path}:${open.line}: the code block does not end`);
  return fences;
}

/**
 * Every MetaMasterCluster in the examples, the samples and the documentation, with its file and
 * line.
 */
export function documentedClusters(): readonly (readonly [string, unknown])[] {
  const manifests = filesOf("{examples/**/*,e2e/samples/*/resources}.yaml").map(
    (path) => [path, textOf(path)] as const,
  );
  const fenced = filesOf("**/*.md")
    .flatMap(fencesOf)
    .filter(({ language }) => language === "yaml");
  return [
    ...manifests,
    ...fenced.map(({ path, line, text }) => [`${path}:${line}`, text] as const),
  ].flatMap(([where, text]) =>
    parseAllDocuments(text)
      .map((document): unknown => {
        if (document.errors.length > 0) throw new Error(`${where}: ${String(document.errors[0])}`);
        return document.toJS();
      })
      .filter(isCluster)
      .map((value) => [where, value] as const),
  );
}

function isCluster(value: unknown): boolean {
  return (
    typeof value === "object" &&
    value !== null &&
    "kind" in value &&
    value.kind === "MetaMasterCluster"
  );
}
