/**
 * Runs test suites one after the other: `node scripts/test.js unit e2e+sim`. A suite after a `+`
 * runs in the background of the one before it. It gets only the CPU time that the other leaves, and
 * its output follows at the end.
 *
 * The last line is `N passed, N failed` for all suites. Under CI=true a skipped test counts as
 * failed.
 */
import { spawn } from "node:child_process";
import { mkdirSync, readFileSync, rmSync } from "node:fs";
import { constants, setPriority } from "node:os";
import { cells } from "../sidecar/sim/damage-table.ts";

/**
 * @typedef {{
 *   passed: number;
 *   failed: number;
 *   skipped: number;
 *   failures?: string[];
 *   slowest?: string[];
 * }} Result
 */
/** @typedef {{ command: string[]; result: () => Result }} Suite */

const RESULTS = ".cache/test-results";
const SEEDS = 1200;
const FAILURE_CHARACTERS_MAX = 1500;
const SLOWEST_MAX = 8;

/** @type {Readonly<Record<string, Suite>>} */
const suites = {
  unit: jest("unit", "--maxWorkers=2"),
  e2e: jest("e2e", "--maxWorkers=2"),
  // These tests mostly wait for leases, so more of them than CPUs can run at the same time.
  kube: jest("kube", "--maxWorkers=4"),
  // The next suite measures times, so its files must not disturb each other.
  timing: jest("timing", "--runInBand"),
  // With three, so many steps run out of time and are repeated that it takes longer.
  cluster: jest("cluster", "--maxWorkers=2"),
  sim: simulator("sim", 1, SEEDS),
  // Each has half of the seeds, and runs in the background of a suite that leaves CPU time.
  "sim-1": simulator("sim-1", 1, SEEDS / 2),
  "sim-2": simulator("sim-2", SEEDS / 2 + 1, SEEDS / 2),
  damage: simulator("damage", 1, cells.length, "--scenario=Damage"),
  bench: {
    command: ["dist/bench/src/main.js", "--quick", `--summary=${RESULTS}/bench.json`],
    result: () => JSON.parse(readFileSync(`${RESULTS}/bench.json`, "utf8")),
  },
};

/** @param {string} project @param {string} workers @returns {Suite} */
function jest(project, workers) {
  const file = `${RESULTS}/${project}.json`;
  return {
    command: [
      "--experimental-vm-modules",
      "--no-warnings",
      "node_modules/jest/bin/jest.js",
      `--selectProjects=${project}`,
      "--testTimeout=120000",
      "--json",
      `--outputFile=${file}`,
      workers,
    ],
    result: () => {
      const report = JSON.parse(readFileSync(file, "utf8"));
      return {
        passed: report.numPassedTests,
        failed: report.numFailedTests + report.numRuntimeErrorTestSuites,
        skipped: report.numPendingTests,
        failures: failuresOf(report),
        slowest: slowestFilesOf(report),
      };
    },
  };
}

/**
 * @param {string} name @param {number} from @param {number} seeds @param {string[]} more @returns
 *   {Suite}
 */
function simulator(name, from, seeds, ...more) {
  const file = `${RESULTS}/${name}.json`;
  const options = { from, seeds, parallel: 2, summary: file };
  return {
    command: [
      "dist/sidecar/sim/main.js",
      ...Object.entries(options).map(([option, value]) => `--${option}=${value}`),
      ...more,
    ],
    result: () => JSON.parse(readFileSync(file, "utf8")),
  };
}

/** @param {any} report @returns {string[]} */
function failuresOf(report) {
  return report.testResults.flatMap((/** @type {any} */ file) => {
    const tests = file.assertionResults.filter(
      (/** @type {any} */ test) => test.status === "failed",
    );
    // Without a failed test, the file itself could not run.
    if (tests.length === 0)
      return file.status === "failed" ? [`${file.name}\n${file.message}`] : [];
    return tests.map(
      (/** @type {any} */ test) => `${test.fullName}\n${test.failureMessages.join("\n")}`,
    );
  });
}

/** @param {any} report @returns {string[]} */
function slowestFilesOf(report) {
  return report.testResults
    .map((/** @type {any} */ file) => ({
      name: file.name.slice(process.cwd().length + 1),
      seconds: Math.round((file.endTime - file.startTime) / 1000),
    }))
    .toSorted((/** @type {any} */ a, /** @type {any} */ b) => b.seconds - a.seconds)
    .slice(0, SLOWEST_MAX)
    .map((/** @type {any} */ file) => `${String(file.seconds).padStart(5)} s  ${file.name}`);
}

/**
 * @param {string} name
 * @param {boolean} inBackground
 * @returns {Promise<Result & { summary: string }>}
 */
async function run(name, inBackground) {
  const suite = suites[name];
  if (suite === undefined) throw new Error(`Unknown suite ${name}`);
  const startMs = performance.now();
  const output = inBackground ? "pipe" : "inherit";
  const child = spawn(process.execPath, suite.command, { stdio: ["ignore", output, output] });
  if (inBackground && child.pid !== undefined)
    setPriority(child.pid, constants.priority.PRIORITY_LOW);
  let text = "";
  for (const stream of [child.stdout, child.stderr])
    stream?.on("data", (/** @type {Buffer} */ chunk) => (text += chunk.toString()));
  const code = await new Promise((resolve, reject) => {
    child.once("error", reject);
    child.once("close", resolve);
  });
  const result = resultOf(suite, code);
  const seconds = Math.round((performance.now() - startMs) / 1000);
  const { passed, failed, slowest = [] } = result;
  const summary = [`== ${name}: ${passed} passed, ${failed} failed in ${seconds} s`, ...slowest];
  return { ...result, summary: `${text}\n${summary.join("\n")}\n` };
}

/** @param {Suite} suite @param {number | null} code @returns {Result} */
function resultOf(suite, code) {
  try {
    const result = suite.result();
    return code !== 0 && result.failed === 0 ? { ...result, failed: 1 } : result;
  } catch (error) {
    return {
      passed: 0,
      failed: 1,
      skipped: 0,
      failures: [`The suite wrote no result: ${String(error)}`],
    };
  }
}

// Kubernetes, etcd and the stores then collect garbage less often, which costs memory.
process.env.GOGC ??= "400";
rmSync(RESULTS, { recursive: true, force: true });
mkdirSync(RESULTS, { recursive: true });
const groups = process.argv.length > 2 ? process.argv.slice(2) : ["unit", "e2e+sim+damage"];
const unknown = groups.flatMap((group) => group.split("+")).filter((name) => !(name in suites));
if (unknown.length > 0)
  throw new Error(`Unknown suite ${unknown[0]}. The suites are ${Object.keys(suites).join(", ")}.`);
const total = { passed: 0, failed: 0, skipped: 0 };
/** @type {string[]} */
const failures = [];
for (const group of groups) {
  process.stdout.write(`\n== ${group}\n`);
  const names = group.split("+");
  const results = await Promise.all(names.map((name, index) => run(name, index > 0)));
  for (const [index, result] of results.entries()) {
    process.stdout.write(result.summary);
    total.passed += result.passed;
    total.failed += result.failed;
    total.skipped += result.skipped;
    for (const failure of result.failures ?? [])
      failures.push(`${names[index]}: ${failure.slice(0, FAILURE_CHARACTERS_MAX)}`);
  }
}
for (const failure of failures) process.stdout.write(`\nFAILED ${failure}\n`);
if (total.skipped > 0) {
  const isFailure = process.env.CI === "true";
  process.stdout.write(
    `\n${total.skipped} tests were skipped${isFailure ? ", which is a failure under CI=true" : ""}\n`,
  );
  if (isFailure) total.failed += total.skipped;
}
process.stdout.write(`\n${total.passed} passed, ${total.failed} failed\n`);
process.exitCode = total.failed === 0 ? 0 : 1;
