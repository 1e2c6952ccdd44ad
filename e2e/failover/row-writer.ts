import { setTimeout as sleep } from "node:timers/promises";
import { tryPut } from "../cli/key-value.ts";
import { until } from "../tools/wait.ts";
import type { RoleAwareMember } from "./role-aware-member.ts";

const PACE_MS = 50;
const READS_AT_ONCE = 50;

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
    const keys = this.#acknowledged.slice();
    const found: (string | number)[] = [];
    // Each read waits for a barrier, which concurrent reads share.
    while (found.length < keys.length) {
      const batch = keys.slice(found.length, found.length + READS_AT_ONCE);
      found.push(...(await Promise.all(batch.map((key) => primary.read(key)))));
    }

    const failure = found.find((each) => typeof each === "number" && each !== 404);
    if (failure === undefined) return keys.filter((key, index) => found[index] !== key);
    throw new Error(`A read failed with the status ${failure}.\n${primary.member.output}`);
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
