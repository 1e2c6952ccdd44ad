/**
 * Measures what each choice of `durability` and `barrier.waitFor` costs an unmodified Kvrocks,
 * beside Kvrocks' own asynchronous replicas. docs/performance.md shows the results.
 */
import { mkdtempSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { installKvrocks } from "../../e2e/failover/kvrocks.ts";
import { signalEach } from "../../e2e/tools/processes.ts";
import type { BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { CHOICES, LOADS, OWN_REPLICAS, STREAMING, type Choice } from "./durability-choices.ts";
import type { Figures, LoadName } from "./durability-choices.ts";
import { KvrocksCluster } from "./kvrocks/kvrocks-cluster.ts";
import { ratePerSecond, STEADY_RATE, SteadyWriter } from "./kvrocks/kvrocks-load.ts";
import { startMembers, startOwnReplicas } from "./kvrocks/replicated-kvrocks.ts";
import type { ReplicatedKvrocks } from "./kvrocks/replicated-kvrocks.ts";
import { watchRequests } from "./request-costs.ts";
import { median, type Row } from "./rows.ts";
import { StoreLink } from "./store-link.ts";

/** How many machines a choice loses that should lose no write. `make faults` loses a hundred. */
const SAFE_LOSSES = 3;

export interface DurabilitySizes {
  /** The names of the choices to measure. The own replicas and `STREAMING` are always measured. */
  readonly choices?: readonly string[] | undefined;
  readonly rounds: number;
  readonly roundMs: number;
  readonly losses: number;
}

/** A running cluster, and what has been measured of it so far. */
interface Subject {
  readonly name: string;
  readonly kvrocks: ReplicatedKvrocks;
  readonly figures: Figures;
  /** The link to the bucket, unless Kvrocks replicates by itself. */
  readonly link: StoreLink | undefined;
}

/** Measures each choice, and returns its figures and the rows with the goals of streaming. */
export async function durability(
  root: string,
  createBucket: () => Promise<BucketConfig>,
  sizes: DurabilitySizes,
): Promise<Row[]> {
  const program = await installKvrocks();

  async function withChoice(choice: Choice, work: (ours: Subject) => Promise<void>) {
    const link = await StoreLink.start(await createBucket());
    const cluster = await KvrocksCluster.create({
      root: mkdtempSync(join(root, "kvrocks-")),
      bucket: link.bucket,
      program,
      timeoutMs: 120_000,
      durability: choice.durability,
      settings: [`barrier: { waitFor: ${choice.waitFor} }`, "failover: { detection: 3s }"],
    });
    try {
      const ours = newSubject(choice.name, await startMembers(cluster), link);
      await work(ours);
      return ours;
    } finally {
      await cluster.end();
      await link.stop();
    }
  }

  // The goals compare these two, so they take turns.
  const own = newSubject(OWN_REPLICAS, await startOwnReplicas(root, program), undefined);
  let streaming: Subject;
  try {
    streaming = await withChoice(STREAMING, (ours) => measure([own, ours], sizes));
  } finally {
    await own.kvrocks.end();
  }

  const subjects = [own, streaming];
  for (const choice of CHOICES) {
    if (choice === STREAMING || sizes.choices?.includes(choice.name) === false) continue;
    const losses = Math.min(sizes.losses, choice.durability === "Async" ? Infinity : SAFE_LOSSES);
    subjects.push(await withChoice(choice, (ours) => measure([ours], { ...sizes, losses })));
  }
  return [...subjects.map(summaryRow), ...goalRows(streaming.figures, own.figures)];
}

function newSubject(
  name: string,
  kvrocks: ReplicatedKvrocks,
  link: StoreLink | undefined,
): Subject {
  const rates = { write1: [], write50: [], read1: [], read50: [], pipeline: [] };
  const costs = { busyPuts: [], busyUsd: [], steadyPuts: [], steadyCores: [], peakBytes: [] };
  return { name, kvrocks, link, figures: { ...rates, ...costs, lostMs: [] } };
}

/** Measures the rates, the costs and the losses of the subjects, which take turns in each. */
async function measure(subjects: readonly Subject[], sizes: DurabilitySizes): Promise<void> {
  const { rounds, roundMs, losses } = sizes;
  // Until V8 has compiled the path of a write.
  for (const { kvrocks } of subjects) {
    await ratePerSecond(kvrocks.port, { ...LOADS.write50, ms: 2 * roundMs });
  }

  for (const load of Object.keys(LOADS) as LoadName[]) {
    for (let round = 0; round < rounds; round++) {
      for (const subject of subjects) await measureRate(subject, load, roundMs);
    }
  }
  for (const subject of subjects) await measureSteadyCosts(subject, rounds * roundMs);
  for (const subject of subjects) {
    for (let loss = 0; loss < losses; loss++) await measureLoss(subject, roundMs);
  }
}

/** Measures the rate of one load. Reads are measured while another client writes. */
async function measureRate(subject: Subject, name: LoadName, ms: number): Promise<void> {
  const { kvrocks, figures, link } = subject;
  const load = LOADS[name];
  const writer = load.isBesideWriter ? new SteadyWriter(kvrocks.port) : undefined;
  const costsSoFar = link && watchRequests(link);

  figures[name].push(await ratePerSecond(kvrocks.port, { ...load, ms }));
  const costs = costsSoFar?.();
  if (name === "write50" && costs !== undefined) {
    figures.busyPuts.push(costs.puts);
    figures.busyUsd.push(costs.usd);
  }
  await writer?.stop();
}

/** Measures the PUT requests, and the CPU time of the primary's sidecar, beside a steady writer. */
async function measureSteadyCosts({ kvrocks, figures, link }: Subject, ms: number): Promise<void> {
  const { member } = kvrocks;
  if (member === undefined || link === undefined) return;

  const writer = new SteadyWriter(kvrocks.port);
  // The uploads of the previous load must not count.
  await sleep(ms / 4);
  const costsSoFar = watchRequests(link);
  const before = member.usage();
  await sleep(ms);
  const { cpuSeconds, peakBytes } = member.usage();
  figures.steadyPuts.push(costsSoFar().puts);
  figures.steadyCores.push((1000 * (cpuSeconds - before.cpuSeconds)) / ms);
  figures.peakBytes.push(peakBytes);
  await writer.stop();
}

/** Loses the primary's machine beside a steady writer, and measures which writes are gone. */
async function measureLoss({ kvrocks, figures }: Subject, ms: number): Promise<void> {
  // Listing the processes takes milliseconds, in which the writer would pause.
  const processes = kvrocks.processes();
  const writer = new SteadyWriter(kvrocks.port);
  await sleep(ms + 1000 * Math.random());

  // Stopped processes get no last word, as on a machine without power.
  signalEach(processes, "SIGSTOP");
  await sleep(100);
  await writer.stop();
  await kvrocks.replacePrimary();
  figures.lostMs.push(await writer.lostMs(kvrocks.port));
}

/** Returns a row with all samples of a subject, from which the guide's table and chart are made. */
function summaryRow({ name, figures }: Subject): Row {
  const rates = Object.entries(LOADS).map(
    ([load, { title }]) => `${title} ${median(figures[load as LoadName]).toFixed(0)}/s`,
  );
  const lost = `lost ${figures.lostMs.map((ms) => ms.toFixed(0)).join(", ")} ms`;
  return {
    what: name,
    against: "-",
    measured: [...rates, lost].join("; "),
    bound: "-",
    holds: undefined,
    figures,
  };
}

/** Compares streaming with its goals, some of which are shares of the own replicas' figures. */
function goalRows(ours: Figures, own: Figures): Row[] {
  const rateRows = (["write1", "write50", "read1", "read50"] as const).map((load): Row => {
    const ratio = median(ours[load]) / median(own[load]);
    return {
      what: `${STREAMING.name}: ${LOADS[load].title}`,
      against: OWN_REPLICAS,
      measured: ratio.toFixed(2),
      bound: ">= 0.85",
      holds: ratio >= 0.85,
      figures: { ratio },
    };
  });
  const lost = `ms of writes lost with a machine, median of ${ours.lostMs.length}`;
  const steady = `at ${STEADY_RATE} writes per second`;
  return [
    limitRow(lost, median(ours.lostMs), 25, `${OWN_REPLICAS} (${median(own.lostMs).toFixed(0)})`),
    ...rateRows,
    limitRow(`PUTs per second ${steady}`, median(ours.steadyPuts), 3),
    limitRow("PUTs per second with 50 writers", median(ours.busyPuts), 3),
    limitRow(`cores of the primary's sidecar ${steady}`, median(ours.steadyCores), 0.2),
    limitRow("most MB of memory of the primary's sidecar", median(ours.peakBytes) / 1e6, 350),
  ];
}

function limitRow(what: string, value: number, limit: number, against = "-"): Row {
  return {
    what: `${STREAMING.name}: ${what}`,
    against,
    measured: String(Number(value.toPrecision(3))),
    bound: `<= ${limit}`,
    holds: value <= limit,
    figures: { value },
  };
}
