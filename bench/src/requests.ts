import { Agent } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import type { BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { isAcknowledged } from "./http-load.ts";
import { withMembers, type Subject } from "./replicated-subjects.ts";
import { watchRequests } from "./request-costs.ts";
import type { Row } from "./rows.ts";
import { StoreLink } from "./store-link.ts";

const CLIENTS = 200;
const USD_GOAL = 60;
const GETS_PER_PUT_GOAL = 2.5;
/** From this rate on, the primary always has a put in flight with `waitFor: Bucket`. */
const BUSY_RATE = 100;

type WaitFor = "Bucket" | "Standby";

export interface RequestsSizes {
  readonly waitFor: readonly WaitFor[];
  /** Writes a second, ascending. */
  readonly rates: readonly number[];
  readonly seconds: number;
}

/** `writes`, `puts` and `gets` are per second, `usd` is per month. */
type Sample = Readonly<Record<"rate" | "writes" | "puts" | "gets" | "usd", number>>;

/** The requests of three members, and their price: the table of docs/performance.md#cost. */
export async function requests(
  root: string,
  createBucket: () => Promise<BucketConfig>,
  sizes: RequestsSizes,
): Promise<Row[]> {
  const rows: Row[] = [];
  for (const waitFor of sizes.waitFor) {
    const link = await StoreLink.start(await createBucket());
    const settings = (name: string): string[] => [
      `barrier: { waitFor: ${waitFor} }`,
      `peer: { address: "127.0.0.1:0", node: ${name} }`,
    ];
    try {
      const members = { protection: "Barrier", settings } as const;
      const samples = await withMembers(root, link.bucket, members, async (subject) => {
        const taken: Sample[] = [];
        for (const rate of sizes.rates) taken.push(await sample(subject, link, rate, sizes));
        return taken;
      });
      rows.push(...samples.map((each) => sampleRow(waitFor, each)), goalRow(waitFor, samples));
    } finally {
      await link.stop();
    }
  }
  return rows;
}

async function sample(
  { leader, next }: Subject,
  link: StoreLink,
  rate: number,
  { seconds }: RequestsSizes,
): Promise<Sample> {
  const { url } = await leader();
  const agent = new Agent({ keepAlive: true });
  const startMs = performance.now();
  let due = 0;
  let waiting = 0;
  let writes = 0;
  const write = async (): Promise<void> => {
    waiting++;
    if (await isAcknowledged(agent, url, next())) writes++;
    waiting--;
  };
  const timer = setInterval(() => {
    for (; due < (rate * (performance.now() - startMs)) / 1000; due++) {
      if (waiting < CLIENTS) void write();
    }
  }, 1);
  try {
    await sleep(seconds * 250);
    const costsSoFar = watchRequests(link);
    const writesBefore = writes;
    await sleep(seconds * 1000);
    if (rate > 0 && writes === 0) throw new Error("No write was acknowledged.");
    return { rate, writes: (writes - writesBefore) / seconds, ...costsSoFar() };
  } finally {
    clearInterval(timer);
    agent.destroy();
  }
}

function sampleRow(waitFor: WaitFor, figures: Sample): Row {
  const { rate, writes, puts, gets, usd } = figures;
  return {
    what: `requests of three members with ${waitFor} at ${rate} writes a second`,
    against: `${writes.toFixed(0)} were acknowledged`,
    measured: `${usd.toFixed(0)} USD a month (${puts.toFixed(1)} puts and ${gets.toFixed(1)} gets a second)`,
    bound: "-",
    holds: undefined,
    figures,
  };
}

function goalRow(waitFor: WaitFor, samples: readonly Sample[]): Row {
  if (waitFor === "Standby") {
    const usd = Math.max(...samples.map((each) => each.usd));
    return {
      what: "requests with Standby at any of these rates, at S3's list prices",
      against: "-",
      measured: `at most ${usd.toFixed(0)} USD a month`,
      bound: `<= ${USD_GOAL} USD`,
      holds: usd <= USD_GOAL,
      figures: { usd },
    };
  }
  const ratios = samples
    .filter(({ rate }) => rate >= BUSY_RATE)
    .map(({ gets, puts }) => gets / puts);
  const ratio = Math.max(...ratios);
  return {
    what: `gets for each put, three members with Bucket, from ${BUSY_RATE} writes a second`,
    against: "-",
    measured: ratio.toFixed(2),
    bound: `<= ${GETS_PER_PUT_GOAL}`,
    holds: ratio <= GETS_PER_PUT_GOAL,
    figures: { ratios },
  };
}
