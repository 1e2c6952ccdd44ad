import { fork, type ChildProcess } from "node:child_process";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { relative } from "node:path";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";
import { withoutBug } from "./bugs/planted-bug.ts";
import { plantedBugs } from "./bugs/planted-bugs.ts";
import { layoutNames } from "./master/database-layouts.ts";
import { scenarios, successorSettings } from "./profile.ts";
import { simulate, type Outcome } from "./simulation.ts";

/** The result of one seed, sent by a worker process. */
interface Report {
  readonly seed: number;
  readonly failure: string | undefined;
  readonly hash: string;
  readonly steps: number;
  readonly rows: number;
  readonly acknowledged: number;
  readonly epochs: number;
  readonly slots: number;
  readonly successors?: Outcome["successors"];
}

const { values } = parseArgs({
  options: {
    seeds: { type: "string", default: "1000" },
    from: { type: "string", default: "1" },
    seed: { type: "string" },
    trace: { type: "boolean", default: false },
    twice: { type: "boolean", default: false },
    bug: { type: "string" },
    scenario: { type: "string" },
    successor: { type: "string" },
    "large-compactions": { type: "boolean" },
    cell: { type: "string" },
    layout: { type: "string" },
    "without-bug": { type: "boolean", default: false },
    parallel: { type: "string", default: "2" },
    summary: { type: "string" },
    minutes: { type: "string", default: "Infinity" },
    "keep-going": { type: "boolean", default: false },
    worker: { type: "boolean", default: false },
    help: { type: "boolean", default: false },
  },
});

const usage = `Runs whole clusters in a simulation with faults, one per seed, and checks that no acknowledged row is lost.

  node sidecar/sim/main.ts [--seeds N] [--from N] [--parallel N] [--keep-going] [--summary FILE] [--minutes N]
  node sidecar/sim/main.ts --seed N [--trace] [--twice]

  --seeds N       number of seeds (1000)           --from N     first seed (1)
  --parallel N    worker processes (2)             --keep-going don't stop at the first failure
  --seed N        run one seed in this process     --trace      print every event
  --twice         run it twice and compare the traces
  --scenario NAME run only this scenario: ${scenarios.join(", ")}
  --successor NAME the value of barrier.waitFor, or None for no successor
  --large-compactions  limit the links and rewrite many tables, in every scenario that allows it
  --cell A,B      in a scenario with a table: only the cells with these values, such as Drain,Later
  --layout NAME   where the databases are: ${layoutNames.join(", ")}
  --summary FILE  write {"passed": n, "failed": n} to FILE
  --minutes N     start no seed after N minutes (no limit)
  --without-bug   with --bug: use the bug's profile, but not the bug
  --bug NAME      plant a bug: ${Object.keys(plantedBugs).join(", ")}
`;

const scenario = scenarios.find((each) => each === values.scenario);
if (values.scenario !== undefined && scenario === undefined) {
  throw new Error(`unknown scenario ${values.scenario}; see --help`);
}
const successor = successorSettings.find((each) => each === values.successor);
if (values.successor !== undefined && successor === undefined) {
  throw new Error(`unknown successor ${values.successor}; see --help`);
}
const layout = layoutNames.find((each) => each === values.layout);
if (values.layout !== undefined && layout === undefined) {
  throw new Error(`unknown layout ${values.layout}; see --help`);
}

if (!/^[1-9]\d*$/.test(values.seeds)) {
  throw new Error(`${values.seeds} is no number of seeds; see --help`);
}

const script = relative(process.cwd(), fileURLToPath(import.meta.url));

/**
 * Real time for one seed, without the waits for a processor. The slowest seeds take a fraction of
 * it.
 */
const hangMs = 300_000;

async function runSeed(seed: number, print?: (line: string) => void): Promise<Outcome> {
  const name = values.bug;
  const make = name === undefined ? undefined : plantedBugs[name];
  if (name !== undefined && make === undefined) throw new Error(`unknown bug ${name}; see --help`);
  let unhandled: unknown;
  const onUnhandled = (error: unknown): void => {
    unhandled ??= error;
  };
  process.on("unhandledRejection", onUnhandled);
  try {
    const outcome = await simulate({
      seed,
      ...(make === undefined ? {} : { bug: values["without-bug"] ? withoutBug(make()) : make() }),
      ...(print === undefined ? {} : { print }),
      scenario,
      successor,
      largeCompactions: values["large-compactions"],
      cell: values.cell?.split(","),
      layout,
    });
    await new Promise((resolve) => setImmediate(resolve));
    if (unhandled === undefined || outcome.violation !== undefined) return outcome;
    const error = new Error(`unhandled promise rejection: ${describe(unhandled)}`);
    return { ...outcome, violation: error };
  } finally {
    process.off("unhandledRejection", onUnhandled);
  }
}

function describe(error: unknown): string {
  return error instanceof Error ? (error.stack ?? error.message) : String(error);
}

function reportOf(outcome: Outcome): Report {
  const { seed, violation, traceHash, steps, rows, acknowledged, epochs, slots, recent } = outcome;
  const failure =
    violation === undefined ? undefined : `${recent.slice(-25).join("\n")}\n${describe(violation)}`;
  const { successors } = outcome;
  return { seed, failure, hash: traceHash, steps, rows, acknowledged, epochs, slots, successors };
}

function replay(seed: number): string {
  return ["node", script, "--seed", seed, "--trace", ...bugArguments()].join(" ");
}

function worker(): void {
  // A run creates thousands of expected errors. Stack traces would slow it down; a replay has them.
  Error.stackTraceLimit = 0;
  process.on("message", (seed: number) => {
    runSeed(seed).then(
      (outcome) => process.send?.(reportOf(outcome)),
      (error: unknown) => process.send?.({ seed, failure: describe(error), hash: "", steps: 0 }),
    );
  });
}

async function runOne(seed: number): Promise<boolean> {
  const outcome = await runSeed(
    seed,
    values.trace ? (line) => process.stdout.write(`${line}\n`) : undefined,
  );
  const { violation, traceHash, virtualMs, steps, rows, acknowledged, epochs, slots, faults } =
    outcome;
  process.stdout.write(
    `seed ${seed}: ${(virtualMs / 1000).toFixed(1)} virtual s, ${steps} steps, ${slots} slots, ${epochs} epochs, ${rows} rows, ${acknowledged} acknowledgements\n` +
      `faults ${[...faults].map(([fault, count]) => `${fault} ${count}`).join(", ")}\ntrace ${traceHash}\n`,
  );
  if (violation !== undefined) process.stdout.write(`FAILED ${describe(violation)}\n`);
  if (!values.twice) return violation === undefined;
  const again = await runSeed(seed);
  const same = again.traceHash === traceHash;
  process.stdout.write(
    same
      ? "the second run is the same\n"
      : `NOT DETERMINISTIC: the second run gives ${again.traceHash}\n`,
  );
  return violation === undefined && same;
}

/**
 * Distributes the seeds over worker processes. A seed that hangs has failed, and its worker is
 * killed.
 */
async function runMany(from: number, count: number, parallel: number): Promise<boolean> {
  const startMs = performance.now();
  const endMs = startMs + Number(values.minutes) * 60_000;
  let next = from;
  let isLate = false;
  let passed = 0;
  let failed = 0;
  let steps = 0;
  let rows = 0;
  let acknowledged = 0;
  let epochs = 0;
  const successors = new Map<string, number>();
  const failures: string[] = [];
  let shownMs = startMs;
  const rate = (): string =>
    (((passed + failed) * 1000) / (performance.now() - startMs)).toFixed(1);
  const take = (report: Report): void => {
    if (report.failure === undefined) {
      passed++;
    } else {
      failed++;
      const cause = report.failure.split("\n").findLast((line) => !line.startsWith(" "));
      failures.push(`${replay(report.seed)}\n${cause ?? ""}`);
      process.stdout.write(
        `\nseed ${report.seed} FAILED\n${report.failure}\nreplay with: ${replay(report.seed)}\n`,
      );
      if (!values["keep-going"]) next = from + count;
    }
    steps += report.steps;
    rows += report.rows;
    acknowledged += report.acknowledged;
    epochs += report.epochs;
    for (const [name, more] of Object.entries(report.successors ?? {})) {
      successors.set(name, (successors.get(name) ?? 0) + more);
    }
    const nowMs = performance.now();
    if (nowMs - shownMs < 10_000) return;
    shownMs = nowMs;
    process.stdout.write(
      `${passed + failed} of ${count} seeds, ${rate()} a second, ${failed} failed\n`,
    );
  };
  const nextSeed = (): number | undefined => {
    if (next >= from + count) return undefined;
    isLate = performance.now() > endMs;
    return isLate ? undefined : next++;
  };
  await Promise.all(Array.from({ length: Math.min(parallel, count) }, () => serve(nextSeed, take)));
  if (isLate) {
    process.stdout.write(
      `stopped after ${values.minutes} minutes: seeds from ${next} on were not run\n`,
    );
  }
  const seconds = ((performance.now() - startMs) / 1000).toFixed(1);
  process.stdout.write(
    `${passed} seeds passed, ${failed} failed in ${seconds} s (${rate()} a second): ${epochs} epochs, ${rows} rows, ${acknowledged} acknowledgements, ${steps} steps\n`,
  );
  const counts = [...successors].map(([name, sum]) => `${sum} ${name}`);
  if (counts.length > 0) process.stdout.write(`with a successor: ${counts.join(", ")}\n`);
  if (values.summary !== undefined) {
    writeFileSync(values.summary, `${JSON.stringify({ passed, failed, skipped: 0, failures })}\n`);
  }
  return failed === 0;
}

/** A worker keeps about a megabyte of each seed, so another one takes its place after this many. */
const SEEDS_PER_WORKER = 500;

/** Runs seeds in one worker process at a time until none are left. */
function serve(nextSeed: () => number | undefined, take: (report: Report) => void): Promise<void> {
  return new Promise((resolve) => {
    let child: ChildProcess | undefined;
    let watch: NodeJS.Timeout | undefined;
    let served = 0;
    const more = (): void => {
      clearInterval(watch);
      if (served++ % SEEDS_PER_WORKER === 0) {
        child?.disconnect();
        child = undefined;
      }
      const seed = nextSeed();
      if (seed === undefined) {
        child?.disconnect();
        resolve();
        return;
      }
      const worked = (child ??= startWorker());
      let answered = false;
      const answer = (report: Report): void => {
        if (answered) return;
        answered = true;
        worked.removeAllListeners("message");
        worked.removeAllListeners("exit");
        take(report);
        more();
      };
      const failed = (how: string): void => {
        child = undefined;
        answer({
          seed,
          failure: how,
          hash: "",
          steps: 0,
          rows: 0,
          acknowledged: 0,
          epochs: 0,
          slots: 0,
        });
      };
      worked.once("message", (report) => answer(report as Report));
      worked.once("exit", (code) => failed(`the worker exited with code ${code}`));
      const startMs = ownTimeMs(worked);
      watch = setInterval(() => {
        if (ownTimeMs(worked) - startMs < hangMs) return;
        worked.kill("SIGKILL");
        failed(`hangs: not finished after ${hangMs / 1000} s of real time`);
      }, hangMs / 10);
      worked.send(seed);
    };
    more();
  });
}

/**
 * A clock that stops while the worker waits for a processor: in the background of other tests it
 * gets a hundredth of one. Only Linux tells that (Documentation/scheduler/sched-stats.rst).
 */
function ownTimeMs({ pid }: ChildProcess): number {
  const path = `/proc/${pid}/schedstat`;
  const waitedNs = existsSync(path) ? Number(readFileSync(path, "utf8").split(" ")[1]) : 0;
  return performance.now() - waitedNs / 1e6;
}

function bugArguments(): string[] {
  const { bug, "without-bug": withoutTheBug } = values;
  return [
    ...(bug === undefined ? [] : ["--bug", bug]),
    ...(scenario === undefined ? [] : ["--scenario", scenario]),
    ...(successor === undefined ? [] : ["--successor", successor]),
    ...(values["large-compactions"] ? ["--large-compactions"] : []),
    ...(values.cell === undefined ? [] : ["--cell", values.cell]),
    ...(layout === undefined ? [] : ["--layout", layout]),
    ...(withoutTheBug ? ["--without-bug"] : []),
  ];
}

function startWorker(): ChildProcess {
  const args = ["--worker", ...bugArguments()];
  return fork(fileURLToPath(import.meta.url), args);
}

if (values.help) {
  process.stdout.write(usage);
} else if (values.worker) {
  worker();
} else {
  const good =
    values.seed === undefined
      ? await runMany(Number(values.from), Number(values.seeds), Number(values.parallel))
      : await runOne(Number(values.seed));
  process.exitCode = good ? 0 : 1;
}
