import { createHash } from "node:crypto";
import type { Clock } from "../../base/clock.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type {
  EntryKind,
  EntryHeader,
  Operation,
  Position,
  PrimarySettings,
  ReadEntry,
  WriterId,
} from "../../log/format/entry.ts";
import type {
  Appended,
  Claim,
  Draft,
  LogReader,
  LogWriter,
  RecoveryWriter,
} from "../../log/log-types.ts";
import type { StandbyAnswers } from "../../log/standby-answers.ts";

/**
 * A log that all members of a test share, by the rules of log.ts; what goes over the network takes
 * `latencyMs`.
 */
export class MemoryLog {
  readonly entries: ReadEntry[] = [];
  readonly answers: { readonly slot: number; readonly name: string; readonly code?: string }[] = [];
  /** The connections for which a standby has stored a proof. */
  /** The longest reported tail of each connection. */
  readonly tails = new Map<string, number>();
  readonly proofs = new Set<string>();
  readonly clock: Clock;
  latencyMs = 5;
  /** Members without a connection to the bucket. */
  readonly cutOff = new Set<string>();

  constructor(clock: Clock) {
    this.clock = clock;
  }

  get last(): ReadEntry | undefined {
    return this.entries.at(-1);
  }

  put(slot: number, entry: Omit<ReadEntry, "position" | "size">): ReadEntry | undefined {
    if (slot !== this.entries.length) return undefined;
    const chain = createHash("sha256")
      .update(JSON.stringify([entry, this.last?.position.chain ?? ""]))
      .digest("hex");
    const read = { ...entry, position: { slot, chain }, size: 100 };
    this.entries.push(read);
    return read;
  }

  /** An entry from outside the test's members. */
  write(
    kind: EntryKind,
    writer: WriterId,
    epoch: number,
    operations: readonly Operation[] = [],
  ): ReadEntry {
    const entry = this.put(this.entries.length, {
      header: this.header(kind, writer, epoch, false),
      operations,
    });
    if (entry === undefined) throw new Error("not the end");
    return entry;
  }

  header(kind: EntryKind, writer: WriterId, epoch: number, more: boolean): ReadEntry["header"] {
    return {
      version: 1,
      cluster: "test",
      slot: this.entries.length,
      epoch,
      kind,
      previous: this.last?.position.chain ?? "",
      writer,
      wallTimeMs: this.clock.wallMs(),
      more,
      sequences: [],
    };
  }

  async travel(member: string, clock: Clock, signal: AbortSignal): Promise<void> {
    await clock.sleep(this.latencyMs, signal);
    while (this.cutOff.has(member)) await clock.sleep(50, signal);
  }
}

export function memoryRollCall(log: MemoryLog, member: string, clock: Clock): StandbyAnswers {
  return {
    answer: async (slot, name, signal) => {
      await log.travel(member, clock, signal);
      log.answers.push({ slot, name });
    },
    present: async (slot, signal) => {
      await log.travel(member, clock, signal);
      return log.answers.flatMap((each) => (each.slot === slot && !each.code ? each.name : []));
    },
    refuse: async (slot, { member: name, code }, signal) => {
      await log.travel(member, clock, signal);
      log.answers.push({ slot, name, code });
    },
    refusals: async (which, signal) => {
      await log.travel(member, clock, signal);
      const slot = which === "Newest" ? Math.max(...log.answers.map((each) => each.slot)) : which;
      return log.answers.flatMap(({ name, code, ...each }) =>
        each.slot === slot && code ? { member: name, code } : [],
      );
    },
    clearBefore: (_slot, signal) => log.travel(member, clock, signal),
    prove: async (_slot, connection, signal) => {
      await log.travel(member, clock, signal);
      log.proofs.add(connection);
    },
    reportTail: async (_slot, connection, piece, signal) => {
      await log.travel(member, clock, signal);
      log.tails.set(connection, Math.max(piece, log.tails.get(connection) ?? 0));
    },
    longestTail: async (_slot, connection, signal) => {
      await log.travel(member, clock, signal);
      return log.tails.get(connection) ?? 0;
    },
    tryPut: (_slot, _nonce, signal) => log.travel(member, clock, signal),
    takeProof: async (_slot, connection, signal) => {
      await log.travel(member, clock, signal);
      return log.proofs.delete(connection);
    },
  };
}

export function memoryReader(log: MemoryLog, member: string, clock: Clock): LogReader {
  return {
    cluster: { formatVersion: 1, name: "test", uid: "test", createdAt: "" },
    next: async (position: Position, signal: AbortSignal) => {
      await log.travel(member, clock, signal);
      const entry = log.entries[position.slot + 1];
      if (entry !== undefined && entry.header.previous !== position.chain) {
        throw new MetaMasterError(
          "ChainBroken",
          `slot ${position.slot + 1} follows another history`,
        );
      }
      return entry;
    },
    read: async (slot: number, signal: AbortSignal) => {
      await log.travel(member, clock, signal);
      return log.entries[slot];
    },
    findGap: async (_slot: number, signal: AbortSignal) => {
      await log.travel(member, clock, signal);
      return undefined;
    },
  };
}

export function memoryClaim(
  log: MemoryLog,
  self: WriterId,
  clock: Clock,
  settings?: PrimarySettings,
): Claim {
  return async (end, epoch, signal, { acceptedLoss } = {}) => {
    const sentMs = clock.monotonicMs();
    await log.travel(self.member, clock, signal);
    if (end.slot + 1 !== log.entries.length) return { outcome: "lost" };
    const entry = log.put(end.slot + 1, {
      header: {
        ...log.header("claim", self, epoch, false),
        ...(settings && { settings }),
        ...(acceptedLoss && { acceptedLoss }),
      },
      operations: [],
    });
    if (entry === undefined) return { outcome: "lost" };
    const writer = new MemoryWriter(log, self, clock, {
      epoch,
      position: entry.position,
      sentMs,
      settings,
    });
    return { outcome: "won", writer, chain: entry.position.chain };
  };
}

/** Returns the function with which `self` finishes the epoch of a lost primary. */
export function memoryRecoveryWriter(log: MemoryLog, self: WriterId, clock: Clock): RecoveryWriter {
  return async ({ writer, settings, epoch }, position) =>
    new MemoryWriter(log, writer, clock, {
      epoch,
      position,
      sentMs: -Infinity,
      settings,
      by: self,
    });
}

/** Where a writer begins, and what it repeats in each header. */
interface WriterStart extends Pick<EntryHeader, "epoch" | "settings" | "by"> {
  readonly position: Position;
  readonly sentMs: number;
}

export class MemoryWriter implements LogWriter {
  readonly epoch: number;
  readonly writer: WriterId;
  position: Position;
  lastSentMs: number;
  fenced: Error | undefined;
  readonly lastError = undefined;
  readonly #log: MemoryLog;
  readonly #clock: Clock;
  readonly #start: WriterStart;
  #queue: Promise<unknown> = Promise.resolve();

  constructor(log: MemoryLog, writer: WriterId, clock: Clock, start: WriterStart) {
    this.#log = log;
    this.#clock = clock;
    this.#start = start;
    this.writer = writer;
    this.epoch = start.epoch;
    this.position = start.position;
    this.lastSentMs = start.sentMs;
  }

  append(draft: Draft, signal: AbortSignal): Promise<Appended> {
    const done = this.#queue.then(() => this.#put(draft, signal));
    this.#queue = done.catch(() => undefined);
    return done;
  }

  async checkFence(signal: AbortSignal): Promise<void> {
    await this.#log.travel(this.writer.member, this.#clock, signal);
    if (this.#log.entries.length > this.position.slot + 1) throw this.#fence();
  }

  async #put(draft: Draft, signal: AbortSignal): Promise<Appended> {
    if (this.fenced !== undefined) throw this.fenced;
    const sentMs = this.#clock.monotonicMs();
    const { settings, by } = this.#start;
    await this.#log.travel((by ?? this.writer).member, this.#clock, signal);
    const { kind, operations, more, successor, acceptedLoss } = draft;
    const entry = this.#log.put(this.position.slot + 1, {
      header: {
        ...this.#log.header(kind, this.writer, this.epoch, more),
        ...(settings && { settings }),
        ...(by && { by }),
        ...(successor && { successor }),
        ...(acceptedLoss && { acceptedLoss }),
      },
      operations,
    });
    if (entry === undefined) throw this.#fence();
    this.position = entry.position;
    this.lastSentMs = sentMs;
    return { header: entry.header, position: entry.position, sentMs, size: entry.size };
  }

  #fence(): Error {
    this.fenced ??= new MetaMasterError("Fenced", `epoch ${this.epoch} is over`);
    return this.fenced;
  }
}
