import { existsSync, mkdirSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { messageOf } from "../../../sidecar/src/base/errors.ts";
import { metamaster } from "../bench-member.ts";
import { timed } from "../rows.ts";
import type { KvrocksCluster, Machine } from "../kvrocks/kvrocks-cluster.ts";
import { Overwriter } from "./overwriter.ts";
import { RedisConnection } from "../kvrocks/redis-connection.ts";
import { RowHistory, VALUE_BYTES } from "./row-history.ts";

export type ScaleEvent = "switchover" | "backup" | "undo" | "lost machine" | "new member";

export interface ScalePlan {
  readonly bytes: number;
  readonly bytesPerSecond: number;
  readonly durationMs: number;
  /** Each round gets the same share of the duration. */
  readonly rounds: readonly (readonly ScaleEvent[])[];
}

/** The time between two events of a round, as a share of the duration. */
const GAP = 1 / 60;
const NEW_EPOCH: ReadonlySet<ScaleEvent> = new Set(["switchover", "undo", "lost machine"]);

const seconds = (ms: number): string => `${(ms / 1000).toFixed(1)} s`;

/** Loads a database, lets two members adopt it, and runs the events under steady overwrites. */
export class ScaleRun {
  /** The run has passed if this is empty at its end. */
  readonly failures: string[] = [];
  /** A table in Markdown. */
  readonly report = [
    "| minute | event | took | longest pause until the next event | result |",
    "|---|---|---|---|---|",
  ];
  readonly #plan: ScalePlan;
  readonly #cluster: KvrocksCluster;
  readonly #history: RowHistory;
  readonly #client: Overwriter;
  #startMs = 0;
  #checkedBatch = 0;

  constructor(plan: ScalePlan, cluster: KvrocksCluster) {
    this.#plan = plan;
    this.#cluster = cluster;
    this.#history = new RowHistory(Math.ceil(plan.bytes / VALUE_BYTES));
    const ports = cluster.machines.map(({ port }) => port);
    this.#client = new Overwriter(this.#history, ports);
  }

  /** Throws if it can't continue. */
  async run(): Promise<void> {
    const { rounds, durationMs, bytesPerSecond } = this.#plan;
    await this.#found();
    this.#startMs = performance.now();
    this.#client.start(bytesPerSecond);
    await sleep(GAP * durationMs);
    for (const [round, events] of rounds.entries()) {
      const endMs = this.#startMs + ((round + 1) * durationMs) / rounds.length;
      for (const [index, event] of events.entries()) {
        await this.#measure(event, index === events.length - 1 ? endMs : 0);
      }
    }
    await this.#stopClient();
    const rate = this.#client.writtenBytes / (performance.now() - this.#startMs) / 1000;
    console.log(`The client overwrote ${rate.toFixed(2)} MB/s on average.`);
    await step("Reading all rows", () => this.#check("at the end", this.#history.allRows));
  }

  async #found(): Promise<void> {
    const cluster = this.#cluster;
    const [first] = cluster.machines;
    const withoutWal = ["--rocksdb.write_options.disable_wal", "yes"];
    await step("Loading the rows", () =>
      cluster.withKvrocks(first.dataDirectory, withoutWal, async (port) => {
        const connection = new RedisConnection(port);
        await this.#history.load(connection).finally(() => connection.end());
      }),
    );
    await step("The first upload", async () => {
      // A cluster is founded only after its backups' store was read.
      mkdirSync(cluster.backupDirectory);
      cluster.start(first, "METAMASTER_BOOTSTRAP_TYPE=Adopt");
      await cluster.until("the first checkpoint is in the bucket", async () => {
        if (!first.member.isRunning) throw new Error("The first sidecar has exited.");
        return (await first.member.status())?.ship?.lastCheckpointSlot !== undefined;
      });
    });
    await step("The start of the second member", () => this.#newMember());
    await step("BGSAVE", () => this.#backgroundSave());
  }

  /** Leaves a RocksDB checkpoint in the data directories, for all events. */
  async #backgroundSave(): Promise<void> {
    const connection = new RedisConnection((await this.#cluster.settled()).primary.port);
    const answer = await connection.call(["BGSAVE"]).finally(() => connection.end());
    if (answer !== "+OK") throw new Error(`Kvrocks has refused BGSAVE: ${answer}`);
    const running = this.#cluster.machines.filter(({ member }) => member.isRunning);
    await this.#cluster.until("each member has the checkpoint", () =>
      running.every(({ dataDirectory }) => existsSync(join(dataDirectory, "backup/CURRENT"))),
    );
  }

  /** The next event begins after a gap, and not before `notBeforeMs`. */
  async #measure(event: ScaleEvent, notBeforeMs: number): Promise<void> {
    const { primary, status } = await this.#cluster.settled();
    const minute = ((performance.now() - this.#startMs) / 60_000).toFixed(1);
    const what = `${event} at minute ${minute}`;
    const failuresBefore = this.failures.length;
    const tookMs = await timed(async () => {
      await this.#cause(event, primary).catch((error: unknown) => {
        this.failures.push(`${what}: ${messageOf(error)}`);
      });
      await this.#untilWritten();
    });
    const from = this.#checkedBatch;
    this.#checkedBatch = this.#history.acknowledged;
    await this.#check(`after the ${what}`, this.#history.rowsAfter(from));
    await sleep(Math.max(GAP * this.#plan.durationMs, notBeforeMs - performance.now()));
    await this.#untilWritten();
    const { epoch } = (await this.#cluster.settled()).status;
    const failovers = epoch - status.epoch - (NEW_EPOCH.has(event) ? 1 : 0);
    const verdict = this.failures.length > failuresBefore ? "**failed**" : "passed";
    const result = failovers > 0 ? `${verdict}, ${failovers} unplanned takeovers` : verdict;
    const cells = [minute, event, seconds(tookMs), seconds(this.#client.takePauseMs()), result];
    this.report.push(`| ${cells.join(" | ")} |`);
    console.log([this.report.at(-1), ...this.failures.slice(failuresBefore)].join("\n"));
  }

  #cause(event: ScaleEvent, primary: Machine): Promise<void> {
    const causes: Record<ScaleEvent, () => Promise<void>> = {
      switchover: () => command(primary, "switchover"),
      backup: () => this.#backup(primary),
      undo: () => this.#undo(primary),
      "lost machine": () => this.#cluster.lose(primary),
      "new member": () => this.#newMember(),
    };
    return causes[event]();
  }

  /** Starts a machine with an empty volume. */
  async #newMember(): Promise<void> {
    const machine = this.#cluster.machines.find(({ member }) => !member.isRunning);
    if (machine === undefined) throw new Error("All machines are running.");
    this.#cluster.start(machine);
    await this.#cluster.settled();
  }

  /** Restores the backup and reads the overwritten rows from it. Then both make room again. */
  async #backup(primary: Machine): Promise<void> {
    const { backupDirectory, copyDirectory: copy } = this.#cluster;
    const wanted = this.#history.expectation();
    const rows = this.#history.rowsAfter(0);
    mkdirSync(backupDirectory, { recursive: true });
    try {
      await step("  The backup", () => command(primary, "backup", "create"));
      await command(primary, "restore", "--backup", "latest", "--to", copy);
      const read = (port: number): Promise<string[]> => this.#history.wrongRows(port, rows, wanted);
      this.#noteWrong("in the backup", await this.#cluster.withKvrocks(copy, [], read));
    } finally {
      await this.#cluster.removeBackup();
    }
  }

  /** Undoes the writes of two gaps. The next check finds a row that has not gone back. */
  async #undo(primary: Machine): Promise<void> {
    const history = this.#history;
    // An acknowledged batch may be in the tails only, and then no slot has it yet.
    await this.#stopClient();
    const kept = history.acknowledged;
    const { slot } = await this.#cluster.until("the bucket has every batch", async () => {
      const ship = (await primary.member.status())?.ship;
      return ship?.durableLagSeconds === 0 && ship.durable;
    });
    this.#client.start(this.#plan.bytesPerSecond);
    await sleep(2 * GAP * this.#plan.durationMs);
    await this.#untilWritten();
    await step("  The undo", () =>
      command(primary, "restore", "--in-place", "--slot", `${slot}`, "--yes"),
    );
    // An undo hands over to a standby, so it discards all that the old primary has acknowledged.
    await this.#untilWritten();
    const last = this.#client.lastBatchAt.get(primary.port) ?? 0;
    if (last <= kept) throw new Error("The undo had no write to discard, so it proves nothing.");
    history.discard(kept, last);
    console.log(`  The undo must have discarded the batches ${kept + 1} to ${last}.`);
  }

  async #stopClient(): Promise<void> {
    await this.#cluster.until("the client stops", () =>
      Promise.race([this.#client.stop().then(() => true), sleep(1000, false)]),
    );
  }

  /** Waits for a batch that begins from now on. */
  async #untilWritten(): Promise<void> {
    const wanted = this.#history.acknowledged + 2;
    await this.#cluster.until("the client writes", () => this.#history.acknowledged >= wanted);
  }

  async #check(when: string, rows: readonly number[]): Promise<void> {
    const wrong = await this.#cluster.until("the primary returns the rows", async () => {
      const { primary } = await this.#cluster.settled();
      const read = this.#history.wrongRows(primary.port, rows, this.#history.expectation());
      return await read.catch((error: unknown) => {
        console.log(`Can't read the rows ${when}, retrying: ${messageOf(error)}`);
        return undefined;
      });
    });
    this.#noteWrong(when, wrong);
  }

  #noteWrong(where: string, wrong: readonly string[]): void {
    if (wrong.length === 0) return;
    this.failures.push(`${wrong.length} rows are wrong ${where}: ${wrong.slice(0, 5).join(", ")}`);
  }
}

function command({ member }: Machine, ...words: readonly string[]): Promise<void> {
  return metamaster([...words, "--config", member.config], member.directory);
}

async function step(what: string, work: () => Promise<unknown>): Promise<void> {
  console.log(`${what} took ${seconds(await timed(work))}.`);
}
