/**
 * Runs test suites one after the other: `node scripts/test.js unit integration+sim`. A suite after
 * a `+` runs in the background of the one before it. It gets only the CPU time that the other
 * leaves, and its output follows when the other has ended. `--check` only checks the names.
 *
 * Beyond the basic tests it runs those of one turn (e2e/tools/rotation.ts). The variable `TURN`
 * chooses it, and by default the commit does. `FILES` is a pattern that selects test files.
 *
 * `NEWEST_NODE=always` runs the suites with the Node.js of .ci/newest-node instead of the project's
 * own. `NEWEST_NODE=in-its-turn` does so in one turn only.
 *
 * The last line is `N passed, N failed` for all suites. A skipped test counts as failed.
 */
import { execFileSync, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { availableParallelism, constants, setPriority } from "node:os";
import { delimiter, resolve } from "node:path";
import { ALL_TESTS } from "../e2e/tools/all-tests.ts";
import {
  filesOfTurn,
  readFullRun,
  ROTATING_SUITES,
  seedsOfTurn,
  turnOfCommit,
  TURNS,
  writeFullRun,
} from "../e2e/tools/rotation.ts";
import { cells } from "../sidecar/sim/damage-table.ts";

/**
 * @typedef {{
 *   passed: number;
 *   failed: number;
 *   failures?: string[];
 *   files?: { name: string; seconds: number; hasPassed: boolean }[];
 * }} Result
 */
/** @typedef {{ command: string[]; isIsolated?: boolean; result: () => Result }} Suite */

const RESULTS = ".cache/test-results";
/** `make all-tests` runs so many seeds of each suite. Other runs take one of so many parts. */
const SEEDS = { sim: { total: 3000, parts: TURNS }, damage: { total: cells.length, parts: 4 } };
/** `make test` always runs the same few. */
const BASIC_SEEDS = { from: 465, seeds: 16 };
/** It has each group that a command in the documentation names. */
const BENCH_SAMPLE =
  "failover,barrier,reply,encryption,requests,successor,floor,durability,restore";
const FAILURE_CHARACTERS_MAX = 1500;
const SLOWEST_MAX = 8;
const NEWEST_NODE_MODULES = ".ci/newest-node/node_modules";
const NEWEST_NODE_TURN = 0;

const turn = chooseTurn();
const filesInFull = ALL_TESTS ? [] : filesOfTurn(readFullRun(), turn);

/** @type {Readonly<Record<string, Suite>>} */
const suites = {
  // A third of their time is waiting for the disk or a timer. A worker's memory grows with each
  // file that it runs, so Jest replaces the worker when its heap reaches the limit.
  unit: jest(
    "unit",
    `--maxWorkers=${Math.min(availableParallelism() + 1, 4)}`,
    "--workerIdleMemoryLimit=700MB",
    "--selectProjects=smoke",
  ),
  seeds: simulator("seeds", BASIC_SEEDS),
  slow: jest("slow", "--maxWorkers=2"),
  integration: jest("integration", "--maxWorkers=2"),
  // These tests mostly wait for leases, so more of them than CPUs can run at the same time.
  kube: jest("kube", "--maxWorkers=4"),
  // The next suite measures times, so its files must not disturb each other.
  timing: jest("timing", "--runInBand"),
  // One cluster keeps two CPUs busy. Beside a second one, a file takes about twice as long, and its
  // clients time out. The memory limit makes Jest use a worker, which it ends after the last file.
  cluster: jest("cluster", "--maxWorkers=1", "--workerIdleMemoryLimit=2GB"),
  // Its only file runs in one turn.
  kind: jest("kind", "--runInBand", "--passWithNoTests"),
  sim: simulator("sim", seedsOf("sim")),
  damage: simulator("damage", seedsOf("damage"), "--scenario=Damage"),
  bench: {
    command: [
      "dist/bench/src/main.js",
      "--quick",
      ...(ALL_TESTS ? [] : [`--only=${BENCH_SAMPLE}`]),
      `--summary=${RESULTS}/bench.json`,
    ],
    result: () => JSON.parse(readFileSync(`${RESULTS}/bench.json`, "utf8")),
  },
};

/** Returns the value of `TURN`, or else the turn of the commit. Without git it is the first one. */
function chooseTurn() {
  if (process.env.TURN !== undefined) return Number(process.env.TURN);
  const head = spawnSync("git", ["rev-parse", "HEAD"], { encoding: "utf8" });
  // In GitHub's containers, git refuses a checkout that belongs to another user.
  return turnOfCommit(head.status === 0 ? head.stdout : (process.env.GITHUB_SHA ?? "0"));
}

/**
 * Returns the Node.js program for the suites. If `NEWEST_NODE` asks for the newest one, this
 * installs it and puts it first in `PATH`.
 */
function prepareNode() {
  const when = process.env.NEWEST_NODE;
  const usesNewest = when === "always" || (when === "in-its-turn" && turn === NEWEST_NODE_TURN);
  if (!usesNewest) return process.execPath;

  execFileSync("make", ["--silent", `${NEWEST_NODE_MODULES}/.installed`], { stdio: "inherit" });
  const folder = resolve(NEWEST_NODE_MODULES, "node/bin");
  process.env.PATH = `${folder}${delimiter}${process.env.PATH}`;

  const program = `${folder}/node`;
  const version = execFileSync(program, ["--version"], { encoding: "utf8" }).trim();
  process.stdout.write(`The suites run on Node.js ${version}, as with NEWEST_NODE=always.\n`);
  return program;
}

/** Chooses the seeds of a suite of the simulator. @param {keyof typeof SEEDS} name */
function seedsOf(name) {
  const { total, parts } = SEEDS[name];
  if (ALL_TESTS) return { from: 1, seeds: total };
  return seedsOfTurn(readFullRun().seeds[name] ?? 0, parts, turn);
}

/** Says what this turn adds to the basic tests, and how to repeat it. @param {string[]} names */
function turnText(names) {
  const lines = [
    `This is turn ${turn} of the rotation. To repeat it, add TURN=${turn} to the make command.`,
  ];
  for (const name of names.filter((each) => each === "sim" || each === "damage")) {
    const { from, seeds } = seedsOf(name);
    lines.push(`  ${name}: seeds ${from} to ${from + seeds - 1}`);
  }
  if (names.some((name) => ROTATING_SUITES.includes(name))) {
    lines.push(...filesInFull.map((file) => `  in full: ${file}`));
  }
  return lines.join("\n");
}

/**
 * Lets what has passed in full take part in the rotation.
 *
 * @param {string} name
 * @param {Result} result
 */
function recordFullRun(name, { failed, files = [] }) {
  const before = readFullRun();
  const seeds = { ...before.seeds };
  if ((name === "sim" || name === "damage") && failed === 0) seeds[name] = SEEDS[name].total;

  const times = new Map(Object.entries(before.files).filter(([file]) => existsSync(file)));
  for (const file of ROTATING_SUITES.includes(name) ? files : []) {
    if (file.hasPassed) times.set(file.name, file.seconds);
  }
  writeFullRun({ seeds, files: Object.fromEntries(times) });
}

/** @param {string} project @param {string[]} options @returns {Suite} */
function jest(project, ...options) {
  const file = `${RESULTS}/${project}.json`;
  return {
    command: [
      "--experimental-vm-modules",
      "--experimental-import-text",
      "--no-warnings",
      "node_modules/jest/bin/jest.js",
      `--selectProjects=${project}`,
      "--json",
      `--outputFile=${file}`,
      ...options,
      ...(process.env.FILES === undefined ? [] : [`--testPathPatterns=${process.env.FILES}`]),
    ],
    // The pods of a cluster have namespaces of their own, and its guard must outlive the tests.
    isIsolated: project !== "cluster" && project !== "timing",
    result: () => {
      const report = JSON.parse(readFileSync(file, "utf8"));
      return {
        passed: report.numPassedTests,
        failed:
          report.numFailedTests +
          report.numRuntimeErrorTestSuites +
          report.numPendingTests +
          report.numTodoTests,
        failures: failuresOf(report),
        files: filesOf(report),
      };
    },
  };
}

/**
 * @param {string} name
 * @param {{ from: number; seeds: number }} range
 * @param {string[]} more
 * @returns {Suite}
 */
function simulator(name, { from, seeds }, ...more) {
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
      (/** @type {any} */ test) => test.status !== "passed",
    );
    // Without a failed test, the file itself could not run.
    if (tests.length === 0) {
      return file.status === "failed" ? [`${file.name}\n${file.message}`] : [];
    }
    return tests.map(
      (/** @type {any} */ test) =>
        `${test.fullName}\n${test.failureMessages.join("\n") || "It was skipped."}`,
    );
  });
}

/** @param {any} report @returns {Result["files"]} */
function filesOf(report) {
  return report.testResults.map((/** @type {any} */ file) => ({
    name: file.name.slice(process.cwd().length + 1),
    seconds: Math.round((file.endTime - file.startTime) / 1000),
    hasPassed: file.status === "passed",
  }));
}

/**
 * Starts a script. In the background its output is kept until `finish` is called, which shows it
 * and waits for the end. So two outputs never mix, and the terminal always shows one that is
 * running.
 *
 * @param {Omit<Suite, "result">} script
 * @param {boolean} inBackground
 */
function start({ command, isIsolated = false }, inBackground) {
  const startMs = performance.now();
  const output = inBackground ? "pipe" : "inherit";
  const wrapper = isIsolated ? ["sh", "scripts/isolated.sh"] : [];
  const [program = "", ...args] = [...wrapper, node, ...command];
  const child = spawn(program, args, { stdio: ["ignore", output, output] });
  /** @type {Buffer[] | undefined} */
  let kept = [];
  for (const stream of [child.stdout, child.stderr]) {
    stream?.on("data", (/** @type {Buffer} */ chunk) => {
      if (kept === undefined) process.stdout.write(chunk);
      else kept.push(chunk);
    });
  }
  const ended = once(child, "close").then(([/** @type {number | null} */ code]) => ({
    code,
    seconds: Math.round((performance.now() - startMs) / 1000),
  }));
  const finish = () => {
    process.stdout.write(Buffer.concat(kept ?? []));
    kept = undefined;
    return ended;
  };
  return { pid: child.pid, finish };
}

/**
 * Starts a suite. The returned function shows its output, and waits for its result.
 *
 * @param {string} name
 * @param {boolean} inBackground
 * @returns {() => Promise<Result>}
 */
function startSuite(name, inBackground) {
  const suite = suites[name];
  if (suite === undefined) throw new Error(`Unknown suite ${name}`);
  const { pid, finish } = start(suite, inBackground);
  if (inBackground && pid !== undefined) setPriority(pid, constants.priority.PRIORITY_LOW);
  return async () => {
    const { code, seconds } = await finish();
    const result = resultOf(suite, code);
    if (ALL_TESTS) recordFullRun(name, result);

    const { passed, failed, files = [] } = result;
    const slowest = files
      .toSorted((a, b) => b.seconds - a.seconds)
      .slice(0, SLOWEST_MAX)
      .map((file) => `${String(file.seconds).padStart(5)} s  ${file.name}`);
    const summary = [`== ${name}: ${passed} passed, ${failed} failed in ${seconds} s`, ...slowest];
    process.stdout.write(`\n${summary.join("\n")}\n`);
    return result;
  };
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
      failures: [`The suite wrote no result: ${String(error)}`],
    };
  }
}

const groups = process.argv.slice(2).filter((word) => word !== "--check");
const wanted = groups.flatMap((group) => group.split("+"));
const mistakes = wanted
  .filter((name) => !(name in suites))
  .map((name) => `There is no suite ${name}: use ${Object.keys(suites).join(", ")}.`);
if (!Number.isInteger(turn) || turn < 0 || turn >= TURNS) {
  mistakes.push(`There is no turn ${process.env.TURN}: use a number from 0 to ${TURNS - 1}.`);
}
if (![undefined, "always", "in-its-turn"].includes(process.env.NEWEST_NODE)) {
  mistakes.push(`There is no NEWEST_NODE=${process.env.NEWEST_NODE}: use always or in-its-turn.`);
}
for (const mistake of mistakes) process.stderr.write(`${mistake}\n`);
// oxlint-disable-next-line no-restricted-properties -- this is the entry point
if (mistakes.length > 0 || process.argv.includes("--check")) process.exit(mistakes.length);

process.env.TURN = `${turn}`;
process.env.METAMASTER_FILES_OF_TURN = filesInFull.join(" ");
if (!ALL_TESTS) process.stdout.write(`${turnText(wanted)}\n`);
const node = prepareNode();
// The variable also reaches the processes that a test starts. A leaked file then fails the test.
process.env.NODE_OPTIONS = `--throw-deprecation ${process.env.NODE_OPTIONS ?? ""}`;
rmSync(RESULTS, { recursive: true, force: true });
mkdirSync(RESULTS, { recursive: true });
const total = { passed: 0, failed: 0 };
/** @type {string[]} */
const failures = [];
const crashes = resolve(RESULTS, "crashes.txt");
writeFileSync(crashes, "");
process.env.CRASHED_WORKERS_FILE = crashes;
// Kubernetes, etcd and the stores then collect garbage less often, which costs memory.
process.env.GOGC ??= "400";
for (const group of groups) {
  process.stdout.write(`\n== ${group}\n`);
  const names = group.split("+");
  const started = names.map((name, index) => startSuite(name, index > 0));
  for (const [index, finish] of started.entries()) {
    const result = await finish();
    total.passed += result.passed;
    total.failed += result.failed;
    for (const failure of result.failures ?? []) {
      failures.push(`${names[index]}: ${failure.slice(0, FAILURE_CHARACTERS_MAX)}`);
    }
  }
}
for (const crash of readFileSync(crashes, "utf8").match(/.+/g) ?? []) {
  total.failed++;
  failures.push(crash);
}
for (const failure of failures) process.stdout.write(`\nFAILED ${failure}\n`);
process.stdout.write(`\n${total.passed} passed, ${total.failed} failed\n`);
process.exitCode = total.failed === 0 ? 0 : 1;
