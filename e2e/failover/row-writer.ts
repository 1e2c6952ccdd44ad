import { setTimeout as sleep } from "node:timers/promises";
import { tryPut } from "../cli/key-value.ts";
import { until } from "../tools/wait.ts";
import type { RoleAwareMember } from "./role-aware-member.ts";

const PACE_MS = 50;

/** A client that writes new rows to whichever member accepts them, until it is ended. */
export class RowWriter {
  readonly #members: readonly RoleAwareMember[];
  readonly #acknowledged: string[] = [];
  readonly #over = new AbortController();
  readonly #writing: Promise<void>;

  constructor(members: readonly RoleAwareMember[]) {
    this.#members = members;
    this.#writing = this.#write();
  }

  /** Waits until `count` more rows are acknowledged. */
  async untilMore(count: number): Promise<void> {
    const wanted = this.#acknowledged.length + count;
    await until(`${count} more rows are written`, () => this.#acknowledged.length >= wanted, {
      details: () => this.#members.map(({ member }) => member.output).join("\n"),
    });
  }

  /** Returns the rows that were acknowledged so far, but that `primary` lacks. */
  async missingOn(primary: RoleAwareMember): Promise<string[]> {
    const missing: string[] = [];
    for (const key of this.#acknowledged.slice()) {
      const found = await primary.read(key);
      if (typeof found === "number" && found !== 404) {
        throw new Error(`The read of ${key} failed with ${found}.\n${primary.member.output}`);
      }
      if (found !== key) missing.push(key);
    }
    return missing;
  }

  async end(): Promise<void> {
    this.#over.abort();
    await this.#writing;
  }

  async #write(): Promise<void> {
    let failures = 0;
    for (let row = 0; !this.#over.signal.aborted; row++) {
      const key = `row${row}`;
      const url = this.#members[failures % this.#members.length]?.url ?? "";
      if ((await tryPut(url, key, key, 2000)) === 200) this.#acknowledged.push(key);
      else failures++;
      await sleep(PACE_MS);
    }
  }
}
