import { randomInt } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { until } from "../../tools/wait.ts";
import type { MachineFault, Roles } from "./fault-table.ts";
import { DETECTION_MS, type FaultyMachine } from "./faulty-machine.ts";

const CLIENTS_PER_MEMBER = 3;
const CLIENT_PAUSE_MS_MAX = 30;
const READ_MS_MAX = 60_000;
const SLOW_PUT_MS_MAX = 200;
/** About as long as a takeover needs, so that both compete for a slot. */
const STALLED_PUT_MS = 2000;

/**
 * Three machines whose clients write all the time, also to a primary that was replaced. Nothing
 * here depends on who is primary, so a needless failover on a busy machine is just one more fault.
 */
export class WrittenCluster {
  /** In the order of the acknowledgements. */
  readonly acknowledged: number[] = [];
  readonly #machines: readonly FaultyMachine[];
  /** `Fast` between the faults, because a member's start needs many puts. */
  #bucket: "Fast" | "Slow" | "Stalled" = "Fast";
  #nextRow = 1;
  #newestAcknowledged = 0;

  constructor(machines: readonly FaultyMachine[]) {
    this.#machines = machines;
  }

  /** The clients run until the process ends. */
  async start(): Promise<void> {
    await Promise.all(this.#machines.map((machine) => machine.startEmpty()));
    for (const machine of this.#machines) void this.#keepWriting(machine);
    await this.#untilWritten();
  }

  /** How much later a put that is sent now reaches the store. */
  putDelayMs(): number {
    return { Fast: 0, Slow: randomInt(SLOW_PUT_MS_MAX), Stalled: STALLED_PUT_MS }[this.#bucket];
  }

  /**
   * Resolves when the fault is repaired, and rows are acknowledged again. With a `Stalled` bucket
   * the last rows before the fault are only in the tails, and the primary's last put comes late.
   */
  async suffer({ strike, isLong }: MachineFault, bucket: "Slow" | "Stalled"): Promise<void> {
    const roles = await this.#until("the log names two tails", async () => {
      if ((await this.#roles()) === undefined) return undefined;
      this.#bucket = bucket;
      // The fault must find the next put at any stage.
      await sleep(700 + randomInt(700));
      const found = await this.#roles();
      if (found === undefined) this.#bucket = "Fast";
      return found;
    });
    const repairs = await strike(roles);
    this.#bucket = "Slow";
    await sleep(isLong ? DETECTION_MS : randomInt(2 * DETECTION_MS));
    if (isLong) await this.#untilWritten();
    this.#bucket = "Fast";
    await Promise.all(repairs.map((repair) => repair()));
    await this.#untilWritten();
  }

  /** The acknowledged rows from this index on that the primary lacks. */
  missingRows(from: number): Promise<number[]> {
    return this.#until("the primary lists its rows", async () => {
      const expected = this.acknowledged.slice(from);
      const client = (await this.#roles())?.primary.connect();
      if (client === undefined) return undefined;
      const timer = setTimeout(client.end, READ_MS_MAX);
      const rows = await client.rowsFrom(expected.reduce((a, b) => Math.min(a, b), this.#nextRow));
      clearTimeout(timer);
      client.end();
      const found = new Set(rows);
      return rows && expected.filter((row) => !found.has(row));
    });
  }

  /** Undefined unless all three have their role, and the log names two tails. */
  async #roles(): Promise<Roles | undefined> {
    const statuses = await Promise.all(this.#machines.map((machine) => machine.status()));
    const index = statuses.findIndex((status) => status?.role === "Primary");
    const { member, hasTails } = statuses[index]?.successor ?? {};
    const standbys = this.#machines.filter((_, each) => statuses[each]?.role === "Standby");
    const primary = this.#machines[index];
    const successor = standbys.find((machine) => machine.member.name === member);
    const third = standbys.find((machine) => machine !== successor);
    return hasTails === true
      ? primary && successor && third && { primary, successor, third }
      : undefined;
  }

  /** Only rows that are sent from now on count. */
  async #untilWritten(): Promise<void> {
    const row = this.#nextRow + 10;
    await this.#until("rows are acknowledged", async () => this.#newestAcknowledged >= row);
  }

  async #keepWriting(machine: FaultyMachine): Promise<never> {
    for (; ; await sleep(200)) {
      if ((await machine.status())?.role !== "Primary") continue;
      await Promise.all(Array.from({ length: CLIENTS_PER_MEMBER }, () => this.#write(machine)));
    }
  }

  /** Until the first failure. */
  async #write(machine: FaultyMachine): Promise<void> {
    const client = machine.connect();
    for (let row = this.#nextRow++; await client.write(row); row = this.#nextRow++) {
      this.acknowledged.push(row);
      this.#newestAcknowledged = Math.max(this.#newestAcknowledged, row);
      await sleep(randomInt(CLIENT_PAUSE_MS_MAX));
    }
    client.end();
  }

  #until<T>(what: string, probe: () => Promise<T | false | undefined>): Promise<T> {
    const details = (): string =>
      this.#machines
        .map(({ member }) => `${member.name}:\n${member.output.slice(-2000)}`)
        .join("\n");
    return until(what, probe, { timeoutMs: 180_000, intervalMs: 200, details });
  }
}
