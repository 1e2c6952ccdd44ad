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
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { availableParallelism, constants, setPriority } from "node:os";
import { delimiter, relative, resolve } from "node:path";
import { ALL_TESTS } from "../e2e/tools/all-tests.ts";
import {
  acceptedCommits,
  readFullRun,
  recordFailure,
  recordPass,
  testedCommit,
} from "../e2e/tools/full-run.ts";
import {
  filesOfTurn,
  ROTATING_SUITES,
  seedParts,
  seedsOfTurn,
  shareOf,
  stepsSinceRecord,
  turnOfCommit,
  TURNS,
} from "../e2e/tools/rotation.ts";
import { cells } from "../sidecar/sim/damage-table.ts";

/**
 * @typedef {{
 *   passed: number;
 *   failed: number;
 *   failures?: string[];
 *   files?: { name: string; seconds: number }[];
 * }} Result
 */
/**
 * One process of a suite. `part` is its name in .ci/full-run.json, unless it records each of its
 * files by itself.
 *
 * @typedef {{ command: string[]; part?: string; isIsolated?: boolean; result: () => Result }} Run
 */
/** @typedef {import("../e2e/tools/rotation.ts").SeedPart} SeedPart */

const RESULTS = ".cache/test-results";
/** `make all-tests` runs all parts of the seeds, and other runs one. */
const SEEDS = {
  sim: seedParts("sim", 10_000, 100),
  damage: seedParts("damage", cells.length, Math.ceil(cells.length / 4)),
};
/** A whole part of the damage seeds would take a turn ten minutes on a slow machine. */
const DAMAGE_SHARES = 4;
/** `make test` always runs the same few. */
const BASIC_SEEDS = { name: "seeds", from: 465, seeds: 16 };
/** It has each group that a command in the documentation names. */
const BENCH_SAMPLE =
  "failover,barrier,reply,encryption,requests,successor,floor,durability,restore";
const JEST = [
  "--experimental-vm-modules",
  "--experimental-import-text",
  "--no-warnings",
  "node_modules/jest/bin/jest.js",
];
const REPORTERS = ["--reporters=default", "--reporters=./scripts/jest-recorder.js"];
const FAILURE_CHARACTERS_MAX = 1500;
const UNRECORDED =
  "This run records nothing, because the files differ from the commit that was built. Commit them, and start it again.";
const SLOWEST_MAX = 8;
const NEWEST_NODE_MODULES = ".ci/newest-node/node_modules";
const NEWEST_NODE_TURN = 0;

const turn = Number(process.env.TURN ?? turnOfCommit("HEAD"));
const fullRun = readFullRun();
const steps = stepsSinceRecord(turn);
const filesInFull = ALL_TESTS ? [] : filesOfTurn(fullRun, steps);
const commit = ALL_TESTS ? testedCommit(process.env.METAMASTER_BUILT_COMMIT || "HEAD") : undefined;
const accepted = commit === undefined ? [] : acceptedCommits(commit, process.env.SINCE);

/** @type {Readonly<Record<string, () => Run[]>>} */
const suites = {
  // A third of their time is waiting for the disk or a timer. A worker's memory grows with each
  // file that it runs, so Jest replaces the worker when its heap reaches the limit.
  unit: jest(
    "unit",
    `--maxWorkers=${Math.min(availableParallelism() + 1, 4)}`,
    "--workerIdleMemoryLimit=700MB",
    "--selectProjects=smoke",
  ),
  seeds: simulator("seeds", () => [BASIC_SEEDS]),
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
  sim: simulator("sim", () => seedsOf("sim")),
  damage: simulator("damage", () => seedsOf("damage"), "--scenario=Damage"),
  bench: () => [
    {
      part: "bench",
      command: [
        "dist/bench/src/main.js",
        "--quick",
        ...(ALL_TESTS ? [] : [`--only=${BENCH_SAMPLE}`]),
        `--summary=${RESULTS}/bench.json`,
      ],
      result: () => JSON.parse(readFileSync(`${RESULTS}/bench.json`, "utf8")),
    },
  ],
};

/** Returns whether `make all-tests` has already passed this part. @param {string} part */
function isDone(part) {
  return accepted.includes(readFullRun()[part]?.commit ?? "");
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
  if (ALL_TESTS) return SEEDS[name];
  const parts = seedsOfTurn(fullRun, SEEDS[name], steps);
  // Each time that a part comes up, the turn runs its next share.
  const visits = Math.floor(steps / SEEDS[name].length);
  return name === "damage" ? parts.map((part) => shareOf(part, visits, DAMAGE_SHARES)) : parts;
}

/** Says what this turn adds to the basic tests, and how to repeat it. @param {string[]} names */
function turnText(names) {
  const lines = [
    `This is turn ${turn} of the rotation. To repeat it, add TURN=${turn} to the make command.`,
  ];
  for (const name of names.filter((each) => each === "sim" || each === "damage")) {
    lines.push(...seedsOf(name).map((part) => `  seeds: ${part.name}`));
  }
  if (names.some((name) => ROTATING_SUITES.includes(name))) {
    lines.push(...filesInFull.map((file) => `  in full: ${file}`));
  }
  return lines.join("\n");
}

/** Says which parts `make all-tests` has yet to pass, also those of suites that it didn't run. */
function progressText() {
  const files = Object.keys(readFullRun()).filter((name) => name.endsWith(".ts"));
  const seeds = Object.values(SEEDS).flatMap((parts) => parts.map(({ name }) => name));
  const parts = ["unit", "seeds", "slow", "bench", ...files, ...seeds];
  const open = parts.filter((part) => !isDone(part));
  const since = process.env.SINCE === undefined ? "" : ` or since ${process.env.SINCE}`;
  const next = open.length === 0 ? "" : ` Still open: ${open.slice(0, SLOWEST_MAX).join(", ")} ...`;
  return `${parts.length - open.length} of ${parts.length} parts have passed at ${commit}${since}.${next}`;
}

/** Returns the runs of a suite of Jest. @param {string} project @param {string[]} options */
function jest(project, ...options) {
  return () => {
    const command = [...JEST, `--selectProjects=${project}`, ...options];
    const isRecordedByFile = ALL_TESTS && ROTATING_SUITES.includes(project);
    const reporters = isRecordedByFile ? REPORTERS : [];
    if (process.env.FILES !== undefined) {
      const pattern = `--testPathPatterns=${process.env.FILES}`;
      return [jestRun(project, [...command, ...reporters, pattern])];
    }
    if (!isRecordedByFile) return [{ ...jestRun(project, command), part: project }];

    const listed = execFileSync(node, [...command, "--listTests", "--json"], { encoding: "utf8" });
    /** @type {string[]} */
    const paths = JSON.parse(listed.slice(listed.indexOf("[")));
    const open = paths.filter((path) => !isDone(relative(".", path)));
    if (open.length === 0) return [];
    return [jestRun(project, [...command, ...reporters, "--runTestsByPath", ...open])];
  };
}

/** @param {string} project @param {string[]} command @returns {Run} */
function jestRun(project, command) {
  const file = `${RESULTS}/${project}.json`;
  return {
    command: [...command, "--json", `--outputFile=${file}`],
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
 * Returns the runs of a suite of the simulator.
 *
 * @param {string} suite
 * @param {() => readonly SeedPart[]} parts
 * @param {string[]} more
 * @returns {() => Run[]}
 */
function simulator(suite, parts, ...more) {
  return () =>
    parts().map(({ name, from, seeds }) => {
      const file = `${RESULTS}/${suite}-${from}.json`;
      const options = { from, seeds, parallel: 2, summary: file };
      return {
        part: name,
        command: [
          "dist/sidecar/sim/main.js",
          ...Object.entries(options).map(([option, value]) => `--${option}=${value}`),
          ...more,
        ],
        result: () => JSON.parse(readFileSync(file, "utf8")),
      };
    });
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
  }));
}

/**
 * Runs one process, passes its output to `write`, and returns its result. In `make all-tests` it
 * records the result.
 *
 * @param {Run} run
 * @param {((chunk: Buffer) => void) | undefined} write Set for a process in the background.
 * @returns {Promise<Result>}
 */
async function execute(run, write) {
  const startMs = performance.now();
  const output = write === undefined ? "inherit" : "pipe";
  const wrapper = run.isIsolated === true ? ["sh", "scripts/isolated.sh"] : [];
  const [program = "", ...args] = [...wrapper, node, ...run.command];
  const child = spawn(program, args, { stdio: ["ignore", output, output] });
  if (write !== undefined && child.pid !== undefined) {
    setPriority(child.pid, constants.priority.PRIORITY_LOW);
    for (const stream of [child.stdout, child.stderr]) stream?.on("data", write);
  }

  const crashesBefore = readFileSync(crashes, "utf8");
  const [code] = await once(child, "close");
  const result = resultOf(run, code);
  const crashed = readFileSync(crashes, "utf8").slice(crashesBefore.length);
  if (commit === undefined) return result;

  if (run.part !== undefined) {
    if (result.failed > 0 || crashed !== "") recordFailure(run.part);
    else recordPass(run.part, commit, performance.now() - startMs);
  } else {
    // The files are recorded already. If the process has failed without a failed test, any of them
    // may be the cause.
    const isUnexplained = result.failed > 0 && result.failures?.length === 0;
    for (const { name } of result.files ?? []) {
      if (isUnexplained || crashed.includes(name)) recordFailure(name);
    }
  }
  return result;
}

/**
 * Starts a suite. The returned function waits for its result. In the background, the suite's output
 * is kept until that function is called. So two outputs never mix, and the terminal always shows
 * one that is running.
 *
 * @param {string} name
 * @param {boolean} inBackground
 * @returns {() => Promise<Required<Result>>}
 */
function startSuite(name, inBackground) {
  const startMs = performance.now();
  /** @type {Buffer[] | undefined} */
  let kept = [];
  const write = (/** @type {Buffer} */ chunk) => {
    if (kept === undefined) process.stdout.write(chunk);
    else kept.push(chunk);
  };
  const runs = (suites[name]?.() ?? []).filter(({ part }) => part === undefined || !isDone(part));
  const ended = executeAll(runs, inBackground ? write : undefined).then((result) => ({
    result,
    seconds: Math.round((performance.now() - startMs) / 1000),
  }));

  return async () => {
    process.stdout.write(Buffer.concat(kept ?? []));
    kept = undefined;
    const { result, seconds } = await ended;

    const { passed, failed, files } = result;
    const slowest = files
      .toSorted((a, b) => b.seconds - a.seconds)
      .slice(0, SLOWEST_MAX)
      .map((file) => `${String(file.seconds).padStart(5)} s  ${file.name}`);
    const summary = [`== ${name}: ${passed} passed, ${failed} failed in ${seconds} s`, ...slowest];
    process.stdout.write(`\n${summary.join("\n")}\n`);
    return result;
  };
}

/**
 * Executes the runs one after the other, and adds up their results.
 *
 * @param {Run[]} runs
 * @param {Parameters<typeof execute>[1]} write
 */
async function executeAll(runs, write) {
  /** @type {Required<Result>} */
  const sum = { passed: 0, failed: 0, failures: [], files: [] };
  for (const run of runs) {
    const { passed, failed, failures = [], files = [] } = await execute(run, write);
    sum.passed += passed;
    sum.failed += failed;
    sum.failures.push(...failures);
    sum.files.push(...files);
  }
  return sum;
}

/** @param {Run} run @param {number | null} code @returns {Result} */
function resultOf(run, code) {
  try {
    const result = run.result();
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
else if (commit === undefined) process.stdout.write(`${UNRECORDED}\n`);
else process.env.METAMASTER_TESTED_COMMIT = commit;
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
    for (const failure of result.failures) {
      failures.push(`${names[index]}: ${failure.slice(0, FAILURE_CHARACTERS_MAX)}`);
    }
  }
}
for (const crash of readFileSync(crashes, "utf8").match(/.+/g) ?? []) {
  total.failed++;
  failures.push(crash);
}
for (const failure of failures) process.stdout.write(`\nFAILED ${failure}\n`);
if (commit !== undefined) process.stdout.write(`\n${progressText()}\n`);
process.stdout.write(`\n${total.passed} passed, ${total.failed} failed\n`);
process.exitCode = total.failed === 0 ? 0 : 1;
