import { loadavg } from "node:os";
import type { StatusDocument } from "../../../api/src/status.ts";

/** What one member has answered. */
export interface Observation {
  readonly status: StatusDocument;
  /** The greatest age of a grant in the last minute or two, in seconds. */
  readonly grantAge: number;
  /** How often this process has paused its master. Only a primary is asked. */
  readonly pauses: number;
  /** The last row that its master has acknowledged. */
  readonly row: number;
}

type Counter = "lost" | "pauses" | "drops" | "restarts";

/** The results of one run so far. Everything counts from the first observation. */
export class Tally {
  readonly #startedMs = performance.now();
  /** By process or by term, because each one counts from 0. */
  readonly #seen = new Map<string, number>();
  readonly #totals: Record<Counter, number> = { lost: 0, pauses: 0, drops: 0, restarts: 0 };
  #epoch: { first: number; last: number } | undefined;
  #row: { first: number; last: number } | undefined;
  #grantAge = 0;
  #recentGrantAge = 0;
  #loadSum = 0;
  #checks = 0;
  #checksWithSuccessor = 0;
  kills = 0;

  get minutes(): number {
    return (performance.now() - this.#startedMs) / 60_000;
  }

  get failovers(): number {
    return this.#epoch === undefined ? 0 : this.#epoch.last - this.#epoch.first;
  }

  /** A run that wrote nothing, or mostly had no successor, has shown nothing. */
  get verdict(): "passed" | "FAILED" | "INCONCLUSIVE" {
    const { lost, pauses, restarts } = this.#totals;
    if (this.failovers + lost + pauses + restarts > 0) return "FAILED";
    const hasEvidence = this.kills > 0 || 2 * this.#checksWithSuccessor > this.#checks;
    return hasEvidence && this.#rows > 0 ? "passed" : "INCONCLUSIVE";
  }

  add(observations: readonly Observation[]): void {
    for (const { status, grantAge, pauses, row } of observations) {
      const { pid, epoch } = status;
      this.#count("lost", pid, status.fencedTotal);
      this.#count("pauses", pid, pauses);
      this.#count("restarts", pid, status.masterRestarts);
      this.#count("drops", epoch, status.successor?.drops ?? 0);
      this.#epoch = widened(this.#epoch, epoch);
      if (row > 0) this.#row = widened(this.#row, row);
      this.#grantAge = Math.max(this.#grantAge, grantAge);
      this.#recentGrantAge = Math.max(this.#recentGrantAge, grantAge);
    }
    this.#checks++;
    this.#loadSum += loadavg()[0] ?? 0;
    if (observations.some(({ status }) => successorOf(status) !== undefined)) {
      this.#checksWithSuccessor++;
    }
  }

  /** One line, with the greatest age of a grant since the previous one. */
  progress(): string {
    const { lost, pauses, drops } = this.#totals;
    const ageMs = Math.round(this.#recentGrantAge * 1000);
    this.#recentGrantAge = 0;
    return `${new Date().toISOString()} load ${loadavg()[0]}, ${this.failovers} failovers, ${lost} lost leaderships, ${pauses} pauses, ${drops} drops, ${this.kills} kills, grants up to ${ageMs} ms old, ${this.#rows} rows`;
  }

  get report(): Record<string, string | number> {
    const checks = Math.max(1, this.#checks);
    return {
      minutes: this.minutes.toFixed(1),
      "mean load average": (this.#loadSum / checks).toFixed(1),
      "acknowledged rows": this.#rows,
      "killed standbys": this.kills,
      "needless failovers": this.failovers,
      "lost leaderships": this.#totals.lost,
      "pauses of the master": this.#totals.pauses,
      "restarts of the master": this.#totals.restarts,
      "dropped successors": this.#totals.drops,
      "checks with a successor": `${this.#checksWithSuccessor} of ${this.#checks}`,
      "greatest age of a grant": `${Math.round(this.#grantAge * 1000)} ms`,
    };
  }

  get #rows(): number {
    return this.#row === undefined ? 0 : this.#row.last - this.#row.first;
  }

  #count(counter: Counter, source: number, value: number): void {
    const key = `${counter} ${source}`;
    const before = this.#seen.get(key) ?? 0;
    if (value <= before) return;
    if (this.#checks > 0) this.#totals[counter] += value - before;
    this.#seen.set(key, value);
  }
}

/** Undefined unless this is a primary that has one. */
export function successorOf({ role, successor }: StatusDocument): string | undefined {
  return role === "Primary" ? successor?.member : undefined;
}

function widened(
  range: { first: number; last: number } | undefined,
  value: number,
): { first: number; last: number } {
  return { first: range?.first ?? value, last: Math.max(range?.last ?? value, value) };
}
