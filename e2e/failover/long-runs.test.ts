import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { expect, test } from "@jest/globals";
import { onPath } from "../tools/apt.ts";
import { until } from "../tools/wait.ts";

// The shortest forms of `make models`, `make soak` and `make scale`.

const project = join(import.meta.dirname, "..", "..");

test("the model of writes has no fault, and finds a broken rule", async () => {
  const { stdout } = await promisify(execFile)("sh", ["models/run.sh", "smoke"], { cwd: project });
  expect(stdout).toMatch(/no fault in all \d+ states/);
  expect(stdout).toContain("any-member-claims: AN ACKNOWLEDGED WRITE IS LOST");
});

const testAsRoot = process.getuid?.() === 0 ? test : test.skip;

testAsRoot(
  "the soak test reports each scenario, also one that is interrupted",
  async () => {
    const options = ["--only=limit,kills", "--minutes=0.01", "--load=0.1"];
    const temporary = mkdtempSync(join(tmpdir(), "metamaster-e2e-"));
    const soak = spawn(process.execPath, ["dist/bench/src/soak/main.js", ...options], {
      cwd: project,
      env: { ...process.env, TMPDIR: temporary },
    });
    const ended = once(soak, "close");
    let output = "";
    for (const stream of [soak.stdout, soak.stderr]) {
      stream.on("data", (bytes: Buffer) => (output += bytes.toString()));
    }
    try {
      const isDone = (): boolean => output.includes("Killed the first") || soak.exitCode !== null;
      await until("a successor is killed", isDone, { timeoutMs: 280_000, details: () => output });
    } finally {
      soak.kill("SIGINT");
      await ended;
      rmSync(temporary, { recursive: true, force: true, maxRetries: 20 });
    }
    // Whether it passes depends on what else this machine runs.
    expect(output).toMatch(
      /verdict +(passed|FAILED|INCONCLUSIVE)\n[^]*killed standbys +[1-9][^]*greatest age of a grant +\d+ ms\n +verdict +interrupted/,
    );
  },
  300_000,
);

const canInstallKvrocks = onPath("micromamba") !== undefined;

(canInstallKvrocks ? test : test.skip)(
  "Kvrocks keeps its rows through a switchover, a backup, an undo and a lost machine",
  async () => {
    const args = ["dist/bench/src/scale/main.js", "--quick"];
    const { stdout } = await promisify(execFile)(process.execPath, args, { cwd: project });
    expect(stdout).toMatch(/^Passed: no event failed/m);
  },
  300_000,
);
