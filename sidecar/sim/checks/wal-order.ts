import { databaseOf } from "../../src/log/format/database-name.ts";
import type { Entry } from "../../src/log/format/entry.ts";
import { Violation } from "./violation.ts";

/** Checks that no WAL grows after a later one of its database, or after its removal. */
export class WalOrder {
  /** By database: the oldest WAL that may still grow. */
  readonly #oldest = new Map<string, number>();

  /** For each entry or group that takes effect. */
  push(group: readonly Entry[]): void {
    const replaced = new Set<string>();
    for (const { header, operations } of group) {
      for (const operation of operations) {
        if (operation.type !== "append" && operation.type !== "remove") continue;
        const { type, file } = operation;
        const database = databaseOf(file);
        if (type === "remove" && file.endsWith("/CURRENT")) replaced.add(database);
        const number = Number(/\/(\d+)\.log$/.exec(file)?.[1] ?? Number.NaN);
        if (database === "" || Number.isNaN(number)) continue;
        const oldest = this.#oldest.get(database) ?? 0;
        if (type === "append" && number < oldest && !replaced.has(database)) {
          const message = `slot ${header.slot} appends to ${file}, but the log is at WAL ${oldest}`;
          throw new Violation("WalsAreInOrder", message);
        }
        this.#oldest.set(database, Math.max(oldest, type === "append" ? number : number + 1));
      }
    }
    for (const database of replaced) this.#oldest.delete(database);
  }
}
