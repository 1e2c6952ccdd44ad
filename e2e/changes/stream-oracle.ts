import { execFile } from "node:child_process";
import { existsSync, mkdtempSync, rmSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { expect } from "@jest/globals";
import type { MemberProcess } from "../cli/member-process.ts";
import { ALL_TESTS } from "../tools/all-tests.ts";
import { linesAfter, outputOf, withoutResolved, type Line } from "./change-lines.ts";

const run = promisify(execFile);
const SAMPLES = ALL_TESTS ? 4 : 1;

/** Values by `COLUMN-FAMILY KEY`. Keys and values are in hex, which sorts like the bytes. */
type Rows = Map<string, string>;

interface Copy {
  readonly slot: number;
  readonly cursor: string;
  readonly rows: Rows;
}

/** The part of the stream between a copy and the next gap. */
interface Stretch {
  readonly from: number;
  /** Undefined: the end of the log. */
  readonly to: number | undefined;
}

export interface OracleConfig {
  readonly member: MemberProcess;
  /** The test master, and the flags with which it opens a copy. */
  readonly master: string;
  readonly flags: readonly string[];
  /** Its path in the data directory. */
  readonly database: string;
}

/** Compares `metamaster changes` with what RocksDB reads from `metamaster restore`. */
export class StreamOracle {
  readonly #config: OracleConfig;

  constructor(config: OracleConfig) {
    this.#config = config;
  }

  /** Restores a slot, or else the newest state, and scans it. */
  async copy(slot?: number): Promise<Copy> {
    const { member, master, flags, database } = this.#config;
    const directory = mkdtempSync(join(member.directory, "copy-"));
    const target = slot === undefined ? [] : ["--slot", String(slot)];
    const { cursor, position } = JSON.parse(
      await outputOf(member, "restore", "--to", directory, ...target, "-o", "json"),
    ) as { cursor: string; position: { slot: number } };
    const rows: Rows = new Map();
    const path = join(directory, database);
    if (existsSync(join(path, "CURRENT"))) {
      const { stdout } = await run(master, ["scan", path, ...flags], { maxBuffer: 1 << 28 });
      for (const [, key = "", value = ""] of stdout.matchAll(/^(\S+ \w*) (\w*)$/gm)) {
        rows.set(key, value);
      }
    }
    rmSync(directory, { recursive: true });
    return { slot: position.slot, cursor, rows };
  }

  /** Checks the stream after `first`, and returns its lines. No member may write any more. */
  async check(first: Copy): Promise<Line[]> {
    const { member } = this.#config;
    const lines = await linesAfter(member, first.cursor);
    const gaps = [...new Set(lines.filter(({ op }) => op === "gap").map(({ slot }) => slot))];
    const stretches = [first.slot, ...gaps].map((from, index): Stretch => {
      const gap = gaps[index];
      return { from, to: gap === undefined ? undefined : gap - 1 };
    });
    for (const stretch of sample(stretches, 2 * SAMPLES)) {
      const copy = stretch.from === first.slot ? first : await this.copy(stretch.from);
      await this.#checkStretch(copy, stretch, lines, Math.floor(SAMPLES / stretches.length));
    }
    const resolved = lines.filter(({ op }) => op === "resolved");
    for (const { slot, cursor = "" } of sample(resolved, 2 * SAMPLES)) {
      const rest = withoutResolved(lines.filter((line) => line.slot > slot));
      expect(withoutResolved(await linesAfter(member, cursor))).toEqual(rest);
    }
    return lines;
  }

  /** Compares at the end of the stretch, and at `samples` slots inside it. */
  async #checkStretch(
    copy: Copy,
    { from, to }: Stretch,
    lines: readonly Line[],
    samples: number,
  ): Promise<void> {
    const inside = lines.filter(({ slot }) => slot > from && slot <= (to ?? Infinity));
    const slots = [...new Set(inside.map(({ slot }) => slot))];
    for (const target of [...sample(slots, samples), to]) {
      const rows = new Map(copy.rows);
      for (const line of inside) if (line.slot <= (target ?? Infinity)) apply(rows, line);
      const differences = differencesOf(rows, (await this.copy(target)).rows);
      expect({ from, target, differences }).toEqual({ from, target, differences: [] });
    }
  }
}

const hex = (base64: string | undefined): string => {
  if (base64 === undefined) throw new Error("A line lacks one of its fields");
  return Buffer.from(base64, "base64").toString("hex").toUpperCase();
};

function apply(rows: Rows, line: Line): void {
  const family = `${line.columnFamily} `;
  const key = (): string => family + hex(line.key);
  const removeIf = (matches: (name: string) => boolean): void => {
    for (const name of rows.keys()) if (matches(name)) rows.delete(name);
  };
  switch (line.op) {
    case "put":
      return void rows.set(key(), hex(line.value));
    // The merge operator of the test master appends.
    case "merge":
      return void rows.set(key(), (rows.get(key()) ?? "") + hex(line.value));
    case "delete":
      return void rows.delete(key());
    case "deleteRange": {
      const start = key();
      const end = family + hex(line.end);
      return removeIf((name) => name >= start && name < end);
    }
    case "dropColumnFamily":
      return removeIf((name) => name.startsWith(family));
    case "logData":
    case "resolved":
      return;
    default:
      throw new Error(`Can't apply ${JSON.stringify(line)}`);
  }
}

function differencesOf(replayed: Rows, scanned: Rows): string[] {
  return [...new Set([...replayed.keys(), ...scanned.keys()])]
    .filter((key) => replayed.get(key) !== scanned.get(key))
    .slice(0, 10)
    .map((key) => `${key}: the stream has ${replayed.get(key)}, the copy ${scanned.get(key)}`);
}

/** At most `count` of the items, chosen at random. */
function sample<T>(items: readonly T[], count: number): T[] {
  return items
    .map((item) => ({ item, order: Math.random() }))
    .toSorted((a, b) => a.order - b.order)
    .slice(0, count)
    .map(({ item }) => item);
}
