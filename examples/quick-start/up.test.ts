import { spawnSync } from "node:child_process";
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "@jest/globals";

// The four tools only record their calls here. quickstart.cluster.test.ts has a real cluster.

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
  for (const name of ["dirname", "grep", "mkdir"]) {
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
  writeTool("kind", `echo ${existing}`);
  expect(up()).toMatchObject({ status: 0, stderr: "" });
  expect(calls().includes("kind create cluster")).toBe(creates);
  expect(calls()).toContain("kubectl apply -f examples/kind.yaml");
  expect(calls().match(/^(?!.*\/\.cache\/kubeconfig: ).+/gm)).toEqual(["production: docker info"]);
});
