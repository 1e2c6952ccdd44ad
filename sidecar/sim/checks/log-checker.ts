import { createHash } from "node:crypto";
import { messageOf } from "../../src/base/errors.ts";
import { decodeEntry } from "../../src/log/format/entry-codec.ts";
import {
  END_HINT_KEY,
  logKey,
  LOG_PREFIX,
  SEGMENT_PREFIX,
  SNAPSHOT_PREFIX,
  STANDBY_PREFIX,
  type Entry,
  type EntryHeader,
  type Operation,
  type Position,
  TABLE_PREFIX,
} from "../../src/log/format/entry.ts";
import { objectsIn, partsOf } from "../../src/log/format/mutable-file-set.ts";
import { decodeSnapshot, type Snapshot } from "../../src/log/format/snapshot.ts";
import { inlineCompression } from "../environment/sim-compression.ts";
import { checkNameHidesContent } from "./name-checker.ts";
import { ReferenceFileSet, storedObjectsOf, type ReplicatedFiles } from "./reference-file-set.ts";
import type { ObjectStore, StoreChange } from "../environment/object-store.ts";
import type { Trace } from "../trace.ts";
import type { Slot } from "./slot.ts";
import { WindowChecker } from "./window-checker.ts";
import { Violation } from "./violation.ts";

export interface LogCheckerDeps {
  readonly store: ObjectStore;
  readonly trace: Trace;
  readonly report: (error: unknown) => void;
  readonly nowMs: () => number;
  /** Trimmed objects may be deleted after this time, whatever the wall clocks say. */
  readonly graceMs: number;
  /** Every moment in this period before now must be restorable. */
  readonly windowMs: number;
}

/** Largest drift of a machine's monotonic clock. */
const driftMax = 0.01;

type Trim = Extract<Operation, { type: "trim" }>;

/**
 * Checks every change of the bucket against the rules of the log: entries form one chain, objects
 * never change, and only trimmed objects are deleted after their grace period. It keeps all
 * entries, also deleted ones, with the files that result from them.
 */
export class LogChecker {
  readonly #store: ObjectStore;
  readonly #trace: Trace;
  readonly #report: (error: unknown) => void;
  readonly #nowMs: () => number;
  readonly #graceMs: number;
  #fileSet: ReferenceFileSet;
  /** The prefix is being emptied, or was. No rule of the log applies to later changes. */
  isDeleted = false;
  onChangeAfterDeletion: (change: StoreChange) => void = () => undefined;
  /** Called for each new entry. It may throw a `Violation`. */
  onEntry: (entry: Entry, before: EntryHeader | undefined) => void = () => undefined;
  readonly #window: WindowChecker;
  /** All snapshots that were ever stored, by key. */
  readonly snapshots = new Map<string, Snapshot>();
  readonly #slots: Slot[] = [];
  /** Virtual time at which each key was trimmed first. */
  readonly #trimmed = new Map<string, number>();
  /** Content of all objects, also of deleted ones. */
  readonly #objects = new Map<string, Uint8Array>();
  #clusterUid: string | undefined;
  #last: Promise<void> = Promise.resolve();
  #lateEntries = 0;

  constructor({ store, trace, report, nowMs, graceMs, windowMs }: LogCheckerDeps) {
    this.#store = store;
    this.#trace = trace;
    this.#report = report;
    this.#nowMs = nowMs;
    this.#graceMs = graceMs;
    this.#fileSet = this.#emptyFileSet();
    this.#window = new WindowChecker(windowMs, this.#slots);
  }

  get clusterUid(): string | undefined {
    return this.#clusterUid;
  }

  /** Whether such an object ever existed. */
  hasSeen(key: string): boolean {
    return this.#objects.has(key);
  }

  /** Also of a deleted object. */
  objectAt(key: string): Uint8Array | undefined {
    return this.#objects.get(key);
  }

  isAsWritten(key: string, bytes: Uint8Array | undefined): boolean {
    const written = this.#objects.get(key);
    return written !== undefined && bytes !== undefined && Buffer.compare(written, bytes) === 0;
  }

  /** A barrier reported that everything up to this position is durable. */
  acknowledged(who: string, { slot, chain }: Position): void {
    if (this.#slots[slot]?.chain === chain) return;
    throw new Violation(
      "BarrierIsInLog",
      `${who} acknowledged up to slot ${slot}, which is not in the log`,
    );
  }

  get lastSlot(): number {
    return this.#slots.length - 1;
  }

  get epoch(): number {
    return this.#slots.at(-1)?.entry.header.epoch ?? 0;
  }

  /** The slot of the newest claim. */
  get lastClaim(): number {
    return this.#slots.findLastIndex(({ entry }) => entry.header.kind === "claim");
  }

  slot(slot: number): Slot | undefined {
    return this.#slots[slot];
  }

  filesAt(slot: number): ReplicatedFiles {
    return this.#slots[slot]?.files ?? new Map();
  }

  /**
   * Called on every change of the store. Decoding takes only microtasks, so the check ends before
   * the next event.
   */
  changed(change: StoreChange): void {
    this.#last = this.#last.then(() => this.#check(change)).catch(this.#report);
  }

  async #check(change: StoreChange): Promise<void> {
    const { who, what, key, bytes } = change;
    if (this.isDeleted) {
      this.#trace.line("store", `${who} ${what} ${key}, of a deleted cluster`);
      return this.onChangeAfterDeletion(change);
    }
    if (what === "deleted") {
      this.#trace.line("store", `${who} deleted ${key}`);
      if (key.startsWith(LOG_PREFIX)) await this.#checkDeletedSlot(key, who);
      if (key.startsWith(STANDBY_PREFIX)) return this.#checkDeletedAnswer(key, who);
      if (key.startsWith(SEGMENT_PREFIX)) return this.#checkDeletedSegment(key, who);
      this.#checkDeleted(key, who);
      return this.#window.deleted(key, who, this.#nowMs());
    }
    this.#trace.line("store", `${who} ${what} ${key} ${bytes.length}`);
    // Neither is evidence, so a late put may replace them.
    if (key === END_HINT_KEY || key.startsWith(SEGMENT_PREFIX)) return;
    checkNameHidesContent(change);
    if (what === "created" && this.#continuesLostLog(key)) this.#goBackTo(key);
    const before = this.#objects.get(key);
    if (
      before !== undefined &&
      !Buffer.from(before).equals(bytes) &&
      !key.startsWith("snapshots/")
    ) {
      if (key.startsWith(LOG_PREFIX) && what === "created") return this.#lateEntry(key, who);
      if (this.#isUnusedBase(key)) return void this.#objects.set(key, bytes.slice());
      throw new Violation("ObjectsAreImmutable", `${who} put other bytes under ${key}`);
    }
    if (before !== undefined && key.startsWith(LOG_PREFIX) && what === "replaced") {
      throw new Violation("LogIsOneChain", `${who} replaced ${key}`);
    }
    if (key.startsWith(SNAPSHOT_PREFIX)) {
      const snapshot = await decodeSnapshot(bytes, key, inlineCompression);
      this.#window.addSnapshot(snapshot);
      this.snapshots.set(key, snapshot);
    }
    this.#objects.set(key, bytes.slice());
    if (key.startsWith(LOG_PREFIX) && before === undefined) await this.#append(key, bytes, who);
  }

  /**
   * The base of a growing file is read again if its upload is repeated. The master may have changed
   * the file in the meantime, and then no snapshot may refer to the base.
   */
  #isUnusedBase(key: string): boolean {
    if (!key.startsWith(TABLE_PREFIX) || !key.includes("/_extra/")) return false;
    const files = [...this.snapshots.values()].flatMap((snapshot) => [...snapshot.files.values()]);
    return !files.some((file) => partsOf(file).some((part) => part.key === key));
  }

  #emptyFileSet(): ReferenceFileSet {
    return new ReferenceFileSet((key) => this.#objects.get(key));
  }

  /** The store has lost its newest entries, and this one takes the place of the first of them. */
  #continuesLostLog(key: string): boolean {
    if (!key.startsWith(LOG_PREFIX) || !this.#objects.has(key)) return false;
    const last = this.#store.entries().findLast(([each]) => each.startsWith(LOG_PREFIX));
    return last?.[0] === key;
  }

  #goBackTo(key: string): void {
    const slot = Number(key.slice(LOG_PREFIX.length));
    this.#trace.line("store", `the log continues from slot ${slot}, and ends at ${this.lastSlot}`);
    for (let lost = slot; lost <= this.lastSlot; lost++) this.#objects.delete(logKey(lost));
    this.#slots.length = slot;
    this.#fileSet = this.#emptyFileSet();
    for (const { entry } of this.#slots) this.#fileSet.push(entry);
  }

  /**
   * A delayed put may arrive after its slot was written, read and trimmed. That is harmless as long
   * as no entry follows it.
   */
  #lateEntry(key: string, who: string): void {
    this.#lateEntries++;
    this.#trace.line(
      "store",
      `late put of ${who} to the trimmed ${key} (${this.#lateEntries} so far)`,
    );
  }

  async #append(key: string, bytes: Uint8Array, who: string): Promise<void> {
    const entry = await decodeEntry(bytes, key, inlineCompression).catch((error: unknown) => {
      throw new Violation("LogIsOneChain", `${who} wrote an invalid entry: ${messageOf(error)}`);
    });
    const { slot, epoch, kind, previous, writer, cluster, more } = entry.header;
    const bad = (what: string): Violation =>
      new Violation("LogIsOneChain", `${who} wrote slot ${slot}: ${what}`);
    this.#trace.line(
      "log",
      `${slot} ${kind}${more ? "+" : ""} epoch ${epoch} by ${writer.member} ${describe(entry)}${describeSuccessor(entry.header)}`,
    );
    if (key !== logKey(slot)) throw bad(`under the key ${key}`);
    if (slot !== this.lastSlot + 1) throw bad(`the last slot is ${this.lastSlot}`);
    if (previous !== (this.#slots.at(-1)?.chain ?? "")) {
      throw bad("the digest of its predecessor is wrong");
    }
    this.#clusterUid ??= cluster;
    if (cluster !== this.#clusterUid) throw bad(`of cluster ${cluster}, not ${this.#clusterUid}`);
    const before = this.#slots.at(-1)?.entry.header;
    if (kind === "claim") {
      if (epoch !== this.epoch + 1) throw bad(`claims epoch ${epoch} after ${this.epoch}`);
    } else if (
      before === undefined ||
      epoch !== before.epoch ||
      writer.nonce !== before.writer.nonce
    ) {
      throw bad(`epoch ${epoch} of ${writer.member} ${writer.nonce}, without a claim`);
    }
    for (const operation of entry.operations) {
      const trimmed = objectsIn(operation).find((each) => this.#trimmed.has(each.key));
      if (trimmed !== undefined) {
        throw new Violation("TrimIsSafe", `slot ${slot} refers to the trimmed ${trimmed.key}`);
      }
      if (operation.type === "trim") this.#trim(operation, slot);
      if (operation.type === "upload" && this.objectAt(operation.key)?.length !== operation.size) {
        throw new Violation(
          "LogReplays",
          `slot ${slot} names ${operation.key}, which is not stored`,
        );
      }
    }
    this.onEntry(entry, before);
    this.#fileSet.push(entry);
    const chain = createHash("sha256").update(bytes).digest("hex");
    this.#slots.push({
      chain,
      entry,
      files: this.#fileSet.files,
      atMs: this.#nowMs(),
    });
  }

  #trim({ fromSlot, throughSlot, keys }: Trim, slot: number): void {
    for (let trimmed = fromSlot; trimmed <= throughSlot; trimmed++) {
      if (this.#slots[trimmed]?.entry.header.kind !== "claim") this.#recordTrim(logKey(trimmed));
    }
    const objects = [...this.#fileSet.files.values()].flatMap(storedObjectsOf);
    const used = new Set(objects.map(({ key }) => key));
    for (const key of keys) {
      if (used.has(key)) {
        throw new Violation("TrimIsSafe", `slot ${slot} trims ${key}, which is in use`);
      }
      this.#recordTrim(key);
    }
  }

  #recordTrim(key: string): void {
    if (!this.#trimmed.has(key)) this.#trimmed.set(key, this.#nowMs());
  }

  /** The primary may still wait for answers to the newest handover. */
  #checkDeletedAnswer(key: string, who: string): void {
    // The proof of a connection is used once.
    if (key.includes("/_")) return;
    const slot = Number(key.slice(STANDBY_PREFIX.length, key.lastIndexOf("/")));
    // Slot 0 has the requests for a handover, which a standby repeats.
    if (slot === 0) return;
    const newest = this.#slots.findLastIndex(({ entry }) => entry.header.kind === "handover");
    if (slot >= newest) {
      throw new Violation(
        "OnlyTrimmedIsDeleted",
        `${who} deleted ${key}, the newest handover is ${newest}`,
      );
    }
  }

  #checkDeletedSegment(key: string, who: string): void {
    const first = Number(key.slice(SEGMENT_PREFIX.length));
    // No trim names a claim. Only the segment of another history begins at one.
    if (this.#slots[first]?.entry.header.kind !== "claim") this.#checkDeleted(logKey(first), who);
  }

  #checkDeleted(key: string, who: string): void {
    const trimmedMs = this.#trimmed.get(key);
    if (trimmedMs === undefined) {
      throw new Violation("OnlyTrimmedIsDeleted", `${who} deleted ${key}, which was not trimmed`);
    }
    const afterMs = this.#nowMs() - trimmedMs;
    if (afterMs >= this.#graceMs * (1 - driftMax)) return;
    throw new Violation(
      "TrimIsSafe",
      `${who} deleted ${key} ${afterMs.toFixed(0)} ms after it was trimmed`,
    );
  }

  async #checkDeletedSlot(key: string, who: string): Promise<void> {
    const slot = Number(key.slice(LOG_PREFIX.length));
    if (this.#slots[slot]?.entry.header.kind === "claim") {
      throw new Violation("ClaimsAreKept", `${who} deleted the claim in slot ${slot}`);
    }
    const { by, kind } = this.#slots[slot]?.entry.header ?? {};
    const isFirst = this.#slots[slot - 1]?.entry.header.by === undefined;
    if (by !== undefined && (isFirst || kind === "release")) {
      throw new Violation(
        "ClaimsAreKept",
        `${who} deleted slot ${slot}, which ended another epoch`,
      );
    }
    // A restore from the newest snapshot must find every slot it needs.
    const snapshots = this.#store.entries().filter(([each]) => each.startsWith("snapshots/"));
    const newest = snapshots.at(-1);
    if (newest === undefined) {
      throw new Violation(
        "OnlyTrimmedIsDeleted",
        `${who} deleted slot ${slot} with no snapshot there`,
      );
    }
    const { files, position } = await decodeSnapshot(newest[1], newest[0], inlineCompression);
    let oldest = position.slot + 1;
    for (const file of files.values()) {
      if (file.kind === "append" && file.base?.size !== file.size) {
        oldest = Math.min(oldest, file.firstSlot);
      }
    }
    if (slot >= oldest) {
      throw new Violation(
        "OnlyTrimmedIsDeleted",
        `${who} deleted slot ${slot}; ${newest[0]} needs slots from ${oldest}`,
      );
    }
  }
}

function describe(entry: Entry): string {
  return entry.operations
    .map((operation): string => {
      switch (operation.type) {
        case "append":
          return `${operation.file}@${operation.offset}+${operation.bytes.length}`;
        case "handover":
          return `to ${operation.to === "" ? "any member" : operation.to}`;
        case "upload":
        case "discard":
          return `${operation.type} ${operation.key}`;
        case "undo":
          return `undo to slot ${operation.slot}, replacing slot ${operation.replaced}`;
        case "failure":
          return `failed ${operation.terms} times on ${operation.member}`;
        case "trim":
          return `slots ${operation.fromSlot}-${operation.throughSlot}, ${operation.keys.length} keys, executed ${operation.executedThrough}`;
        case "write":
        case "table":
        case "patch":
        case "directory":
        case "remove":
          break;
      }
      return `${operation.type} ${operation.file}`;
    })
    .join(", ");
}

function describeSuccessor({ by, successor }: EntryHeader): string {
  const { tails, member, connection = "" } = successor ?? {};
  return [
    by && ` WRITTEN BY ${by.member}`,
    successor && ` [${member} ${connection.slice(0, 4)}]`,
    tails && ` [logged ${tails.logged}, synced ${tails.synced}]`,
  ].join("");
}
