import { isErrorCode } from "../base/error-codes.ts";
import { hasCode, messageOf } from "../base/errors.ts";
import type { FileSystem } from "../base/file-system.ts";
import { fieldsOf, itemsOf } from "../base/text/json.ts";
import type { Logger } from "../base/logger.ts";
import type { FailoverRecord } from "./status/failover-record.ts";
import { isHaltReason, type Halt } from "./rules/halt-reasons.ts";
import type { MemberRecords } from "./records.ts";

const bytesMax = 1024 * 1024;
/** How many nonces of earlier runs are kept, to recognize their late PUTs as this member's own. */
const runsMax = 100;
const failoversMax = 20;

/** The content of `member.json`. */
interface History {
  readonly runs: readonly string[];
  readonly failovers: readonly FailoverRecord[];
}

/**
 * Keeps a member's records as files in the folder `.metamaster`. `halted.json` exists while the
 * member is halted, and `member.json` lists its earlier runs and failovers. A damaged `halted.json`
 * still halts the member, while a damaged `member.json` is replaced.
 */
export class FileRecords implements MemberRecords {
  readonly #fs: FileSystem;
  readonly #folder: string;
  readonly #logger: Logger;
  #writing: Promise<unknown> = Promise.resolve();

  constructor(fs: FileSystem, folder: string, logger: Logger) {
    this.#fs = fs;
    this.#folder = folder;
    this.#logger = logger;
  }

  /** Returns the stored halt, or undefined if there is none. A damaged file counts as a halt. */
  async readHalt(): Promise<Halt | undefined> {
    const path = `${this.#folder}/halted.json`;
    try {
      const value = await this.#read(path);
      return value === undefined ? undefined : haltOf(value, path);
    } catch (error) {
      if (!(error instanceof SyntaxError) && !hasCode(error, "FileTooLarge")) throw error;
      return unreadableHalt(path, messageOf(error));
    }
  }

  /** Stores the halt atomically in `halted.json`, so that it survives a restart. */
  async writeHalt(halt: Halt): Promise<void> {
    await this.#write(`${this.#folder}/halted.json`, halt);
  }

  /** Deletes `halted.json`, and syncs the folder. */
  async clearHalt(): Promise<void> {
    await this.#fs.unlink(`${this.#folder}/halted.json`);
    await this.#fs.syncDirectory(this.#folder);
  }

  /** Stores the nonce of this process, and returns the nonces of earlier ones, newest first. */
  async beginRun(nonce: string): Promise<readonly string[]> {
    const { runs } = await this.#readHistory();
    await this.#updateHistory((history) => ({
      ...history,
      runs: [nonce, ...history.runs].slice(0, runsMax),
    }));
    return runs;
  }

  /** Returns the stored failovers, oldest first. */
  async readFailovers(): Promise<readonly FailoverRecord[]> {
    return (await this.#readHistory()).failovers;
  }

  /** Replaces the stored failovers with the last 20 of the list. */
  async writeFailovers(failovers: readonly FailoverRecord[]): Promise<void> {
    await this.#updateHistory((history) => ({
      ...history,
      failovers: failovers.slice(-failoversMax),
    }));
  }

  /**
   * Reads `member.json`, applies `change`, and writes the result. Concurrent calls run in order.
   */
  async #updateHistory(change: (history: History) => History): Promise<void> {
    const done = this.#writing.then(async () =>
      this.#write(`${this.#folder}/member.json`, change(await this.#readHistory())),
    );
    this.#writing = done.catch(() => undefined);
    await done;
  }

  /**
   * Reads `member.json`. A missing file counts as empty, and so does a damaged one, with a warning.
   */
  async #readHistory(): Promise<History> {
    const path = `${this.#folder}/member.json`;
    try {
      return historyOf(await this.#read(path));
    } catch (error) {
      if (!(error instanceof SyntaxError) && !hasCode(error, "FileTooLarge")) throw error;
      this.#logger.warn(
        { path },
        `Can't read ${path}, so earlier runs and failovers are forgotten: ${messageOf(error)}`,
      );
      return historyOf(undefined);
    }
  }

  /**
   * Parses a JSON file, or returns undefined if it is missing. Throws SyntaxError for invalid JSON.
   */
  async #read(path: string): Promise<unknown> {
    try {
      return JSON.parse(new TextDecoder().decode(await this.#fs.readFile(path, bytesMax)));
    } catch (error) {
      if (hasCode(error, "FileNotFound")) return undefined;
      throw error;
    }
  }

  /** Writes `value` atomically as a JSON file, and creates the folder if necessary. */
  async #write(path: string, value: object): Promise<void> {
    await this.#fs.makeDirectory(this.#folder);
    await this.#fs.writeFileAtomic(
      path,
      new TextEncoder().encode(`${JSON.stringify(value, undefined, 2)}\n`),
    );
  }
}

/** Builds the halt that is reported when the file of the real halt can't be understood. */
function unreadableHalt(path: string, why: string): Halt {
  return {
    reason: "LocalUnusable",
    message: `This member was halted, but ${path} no longer says why: ${why}`,
    code: undefined,
    hint: "Find the reason in the member's log.",
    details: { path },
    atWallMs: 0,
  };
}

type Fields = Readonly<Record<string, unknown>>;

/** Converts the JSON of `halted.json` to a halt. An unknown reason becomes `LocalUnusable`. */
function haltOf(value: unknown, path: string): Halt {
  const { reason, message, code, hint, details, atWallMs } = fieldsOf(value);
  if (typeof reason !== "string" || !isHaltReason(reason)) {
    return unreadableHalt(path, "its reason is unknown to this version");
  }

  const facts = Object.entries(fieldsOf(details)).filter(
    (fact): fact is [string, string | number | boolean] =>
      ["string", "number", "boolean"].includes(typeof fact[1]),
  );
  return {
    reason,
    message: textOf(message) ?? "",
    code: isErrorCode(code) ? code : undefined,
    hint: textOf(hint),
    details: Object.fromEntries(facts),
    atWallMs: numberOf(atWallMs) ?? 0,
  };
}

/** Converts the JSON of `member.json` to a history, and skips invalid items. */
function historyOf(value: unknown): History {
  const { runs, failovers } = fieldsOf(value);
  return {
    runs: itemsOf(runs).filter((run) => typeof run === "string"),
    failovers: itemsOf(failovers)
      .map((each) => failoverOf(fieldsOf(each)))
      .filter((each) => each !== undefined),
  };
}

const kinds = ["Start", "Failover", "Switchover", "Resumed"] as const;
const causes = [
  "EmptyHistory",
  "LeaseExpired",
  "Released",
  "OwnEpoch",
  "Evidence",
  "PrimarySilent",
] as const;

/**
 * Validates a stored failover. Returns undefined if a required field is missing or has an unknown
 * value, as in records of another version.
 */
function failoverOf(raw: Fields): FailoverRecord | undefined {
  const kind = kinds.find((each) => each === raw["kind"]);
  const cause = causes.find((each) => each === raw["cause"]);
  const to = textOf(raw["to"]);
  const numbers = ["epoch", "slot", "atWallMs", "detectMs", "leaseMs", "drainMs", "claimMs"].map(
    (name) => numberOf(raw[name]),
  );
  const [epoch, slot, atWallMs, detectMs, leaseMs, drainMs, claimMs] = numbers;

  if (kind === undefined || cause === undefined || to === undefined) return undefined;
  if (epoch === undefined || slot === undefined || atWallMs === undefined) return undefined;
  if (
    detectMs === undefined ||
    leaseMs === undefined ||
    drainMs === undefined ||
    claimMs === undefined
  ) {
    return undefined;
  }

  return {
    kind,
    cause,
    from: textOf(raw["from"]),
    to,
    epoch,
    slot,
    atWallMs,
    earlierMs: numberOf(raw["earlierMs"]),
    stopMs: numberOf(raw["stopMs"]),
    detectMs,
    leaseMs,
    drainMs,
    claimMs,
    openMs: numberOf(raw["openMs"]),
    serviceMs: numberOf(raw["serviceMs"]),
    firstWriteMs: numberOf(raw["firstWriteMs"]),
    firstReplyMs: numberOf(raw["firstReplyMs"]),
  };
}

function textOf(value: unknown): string | undefined {
  return typeof value === "string" ? value : undefined;
}

function numberOf(value: unknown): number | undefined {
  return typeof value === "number" && Number.isFinite(value) ? value : undefined;
}
