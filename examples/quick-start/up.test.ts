import { spawnSync } from "node:child_process";
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "@jest/globals";

// The four tools only record their calls here. e2e/kind has the real ones.

const TOOLS = ["docker", "kind", "kubectl", "helm"];
let clone: string;

function writeProgram(name: string, script: string): void {
  writeFileSync(join(clone, "bin", name), `#!/bin/sh\n${script}\n`, { mode: 0o755 });
}

function writeTool(name: string, script = ""): void {
  writeProgram(name, `echo "$KUBECONFIG: ${name} $*" >> "${clone}/calls"; ${script}`);
}

const calls = (): string => readFileSync(join(clone, "calls"), "utf8");
const up = () =>
  spawnSync(join(clone, "examples/quick-start/up.sh"), {
    cwd: "/",
    env: { PATH: join(clone, "bin"), KUBECONFIG: "production" },
    encoding: "utf8",
  });

beforeEach(() => {
  clone = mkdtempSync(join(tmpdir(), "metamaster clone "));
  cpSync(import.meta.dirname, join(clone, "examples/quick-start"), { recursive: true });
  mkdirSync(join(clone, "bin"));
  for (const name of TOOLS) writeTool(name);
  // The members run the build that they were last annotated with.
  writeTool(
    "kubectl",
    `case $1 in
      annotate) echo "\${5#*=}" > build ;;
      apply) [ "$3" != - ] || read -r end_of_input || true ;;
      get) read -r build < build; echo "$build $build $build" ;;
    esac`,
  );
  for (const name of ["cksum", "date", "dirname", "grep", "mkdir"]) {
    writeProgram(name, `PATH="${process.env["PATH"]}"; exec ${name} "$@"`);
  }
  writeProgram("sh", 'exec /bin/sh "$@"');
});

afterEach(() => rmSync(clone, { recursive: true }));

test.each(TOOLS)("without %s, the quick start says in one line where to get it", (name) => {
  rmSync(join(clone, "bin", name));
  const line = new RegExp(`^The quick start needs ${name}: install it from \\S+\n$`);
  expect(up()).toMatchObject({ status: 1, stderr: expect.stringMatching(line) });
});

test("the quick start reports a Docker that does not run", () => {
  writeTool("docker", "exit 1");
  expect(up()).toMatchObject({ status: 1, stderr: expect.stringContaining("Can't reach Docker") });
});

test.each([
  ["creates a cluster", "metamaster-other", true],
  ["keeps an existing cluster", "metamaster", false],
])("the quick start %s and leaves the user's kubeconfig alone", (_name, existing, creates) => {
  writeTool("kind", `echo ${existing}; echo metamaster-worker3`);
  expect(up()).toMatchObject({ status: 0, stderr: "" });
  expect(calls().includes("kind create cluster")).toBe(creates);
  expect(calls()).toContain("kubectl annotate --local -f examples/kind.yaml");
  expect(calls().match(/^(?!.*\/\.cache\/kubeconfig: ).+/gm)).toEqual([
    "production: docker info",
    "production: kind version",
  ]);
});

test("the quick start deploys nothing to an existing cluster without the three workers", () => {
  writeTool("kind", "echo metamaster; echo metamaster-control-plane");
  expect(up()).toMatchObject({ status: 1, stderr: expect.stringContaining("kind delete cluster") });
  expect(calls()).not.toMatch(/kubectl|helm/);
});

test.each([
  ["0.9.0", 1],
  ["0.27.0", 1],
  ["0.32.1", 1],
  ["0.33.0", 0],
  ["0.100.0", 0],
  ["1.0.0", 0],
])("with kind %s, the quick start exits with %d", (version, status) => {
  writeTool("kind", `echo kind v${version} go1.26 darwin/arm64`);
  const stderr = status === 0 ? "" : expect.stringContaining("kind 0.33 or later");
  expect(up()).toMatchObject({ status, stderr });
});
