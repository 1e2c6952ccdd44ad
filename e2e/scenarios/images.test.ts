import { expect, test } from "@jest/globals";
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { MASTER_CONFIG, PRODUCT_CONFIG, PRODUCT_WORKSPACES } from "./images.ts";

interface Instruction {
  readonly name: string;
  readonly rest: string;
}

/** The instructions of the Dockerfile. */
const instructions: readonly Instruction[] = readFileSync("Dockerfile", "utf8")
  .replaceAll(/^#.*\n/gm, "")
  .replaceAll(/\\\n\s*/g, "")
  .split("\n")
  .filter((line) => line.trim() !== "")
  .map((line) => {
    const [, name = "", rest = ""] = /^([A-Z]+)\s+(.*)$/.exec(line) ?? [];
    return { name, rest };
  });

/** The instructions of a stage, after those of the stage that it extends. */
function stageOf(target: string): readonly Instruction[] {
  const start = instructions.findIndex(({ rest }) => rest.endsWith(` AS ${target}`));
  if (start === -1) return [];
  const end = instructions.findIndex(({ name }, index) => name === "FROM" && index > start);
  const own = instructions.slice(start, end === -1 ? undefined : end);
  return [...stageOf(own[0]?.rest.split(" ")[0] ?? ""), ...own];
}

const stages = instructions.filter(({ name }) => name === "FROM").map(({ rest }) => rest);
const bases = stages.filter((stage) => !stage.startsWith("runtime "));

test.each([
  ["metamaster", PRODUCT_CONFIG],
  ["kv-master", MASTER_CONFIG],
])("the image %s has the same entry point, user and environment in the tests", (target, config) => {
  const one = (wanted: string): string =>
    stageOf(target)
      .filter(({ name }) => name === wanted)
      .map(({ rest }) => rest)
      .join("|");
  expect({
    Entrypoint: JSON.parse(one("ENTRYPOINT")) as unknown,
    Env: one("ENV").split(/\s+/),
    User: one("USER"),
    WorkingDir: one("WORKDIR"),
  }).toEqual(config);
});

test("the Dockerfile builds the image metamaster by default", () => {
  expect(stages.at(-1)).toMatch(/ AS metamaster$/);
});

test("the Dockerfile copies existing files and uses the same workspaces and version of Node.js", () => {
  const builds = instructions.filter(({ name }) => name === "RUN").map(({ rest }) => rest);
  expect(builds.at(-1)).toContain(`scripts/app-tree.js /out ${PRODUCT_WORKSPACES.join(" ")}`);
  const { devDependencies, workspaces } = JSON.parse(readFileSync("package.json", "utf8")) as {
    devDependencies: Record<string, string>;
    workspaces: string[];
  };
  expect(bases[0]).toContain(`node:${devDependencies["node"] ?? ""}-trixie-slim@`);
  const copied = instructions
    .filter(({ name, rest }) => name === "COPY" && !rest.startsWith("--from"))
    .flatMap(({ rest }) => rest.split(/\s+/).slice(0, -1));
  expect(copied.filter((path) => !existsSync(path))).toEqual([]);
  // npm needs the package.json of every workspace.
  expect(copied).toEqual(
    expect.arrayContaining(workspaces.map((folder) => `${folder}/package.json`)),
  );
});

test("base images are pinned by digest, and the actions of the workflows by commit", () => {
  expect(bases.filter((base) => !/@sha256:[0-9a-f]{64}\b/.test(base))).toEqual([]);
  const folder = ".github/workflows";
  const uses = readdirSync(folder).flatMap((name) =>
    readFileSync(join(folder, name), "utf8")
      .split("\n")
      // A workflow of this repository always runs at the commit of its caller.
      .filter((line) => line.includes(" uses: ") && !line.includes(` uses: ./${folder}/`)),
  );
  // Dependabot updates the commit together with the version in the comment.
  expect(uses.filter((line) => !/@[0-9a-f]{40} # v\d+\.\d+\.\d+$/.test(line))).toEqual([]);
});
