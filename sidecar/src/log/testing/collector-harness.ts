import { expect } from "@jest/globals";
import type { Logger } from "../../base/logger.ts";
import { bytesSource } from "../../bucket/byte-source.ts";
import { MemoryBucket } from "../../bucket/testing/memory-bucket.ts";
import { JumpingClock } from "../../base/testing/test-clock.ts";
import { logKey, snapshotKey, type Operation, type ReadEntry } from "../format/entry.ts";
import { MutableFileSet, objectKeysOf, oldestSlotNeeded } from "../format/mutable-file-set.ts";
import { EMPTY_FILE_SET } from "../format/file-set.ts";
import { Collector, collectorDefaults, type CollectorConfig } from "../collector.ts";
import type { Appended, Draft, LogWriter } from "../log-types.ts";
import { Snapshots } from "../snapshots.ts";
import {
  CLUSTER,
  compression,
  draft,
  header,
  never,
  testMember,
  type TestMember,
  won,
} from "./log-harness.ts";
import { retentionDefaults } from "../trim.ts";
import { Problems } from "../../base/problems.ts";

export const digest = "ab".repeat(32);
export const graceMs = 10_000;

function settings(changes: Partial<CollectorConfig> = {}): CollectorConfig {
  const retention = { ...retentionDefaults, snapshots: 2, gracePeriodMs: graceMs };
  return { retention, ...collectorDefaults, intervalMs: 100, sweepIntervalMs: 0, ...changes };
}

/** A minimal primary: its writer, file set, uploads and snapshots. */
export class Primary {
  readonly side: TestMember;
  readonly clock: JumpingClock;
  readonly snapshots: Snapshots;
  readonly warnings: string[] = [];
  readonly pinned = new Set<string>();
  readonly problems: Problems;
  readonly #logger: Logger;
  fileSet = new MutableFileSet(EMPTY_FILE_SET);
  writer!: LogWriter;
  #uploads = 0;

  constructor(store: MemoryBucket, clock: JumpingClock, member: string, seed = 1) {
    this.side = testMember(store, clock, member, seed);
    this.clock = clock;
    const log = (_fields: object, message: string): void => void this.warnings.push(message);
    this.#logger = { debug: () => undefined, info: () => undefined, warn: log, error: log };
    this.problems = new Problems({ clock, logger: this.#logger });
    this.snapshots = new Snapshots({
      cluster: CLUSTER,
      bucket: this.side.bucket,
      clock,
      compression,
    });
  }

  /** Claims the next epoch after `fileSet`, which must be at the end of the log. */
  async claim(fileSet = EMPTY_FILE_SET): Promise<this> {
    this.fileSet = new MutableFileSet(fileSet);
    this.writer = await won(this.side.claim, fileSet.position, fileSet.epoch + 1);
    this.#apply(draft("claim"), { position: this.writer.position, size: 1 });
    return this;
  }

  async append(entry: Draft): Promise<Appended> {
    const appended = await this.writer.append(entry, never);
    this.#apply(entry, appended);
    return appended;
  }

  async checkpoint(...operations: Operation[]): Promise<void> {
    await this.append(draft("checkpoint", operations));
  }

  async snapshot(): Promise<number> {
    await this.snapshots.put(this.fileSet.state(), never);
    return this.fileSet.position.slot;
  }

  async upload(file: string): Promise<Operation> {
    const key = `tables/${this.writer.epoch}/db/${file}-${this.#uploads++}`;
    await this.side.bucket.put(key, bytesSource(Buffer.from(key)), {});
    return {
      type: "table",
      file: `db/${file}`,
      permissions: 0o644,
      size: key.length,
      sha256: digest,
      key,
    };
  }

  wal(): Operation {
    const known = this.fileSet.files.get("db/1.log");
    const offset = known?.kind === "append" ? known.size : 0;
    return { type: "append", file: "db/1.log", offset, bytes: Buffer.from("0123456789") };
  }

  collector(changes: Partial<CollectorConfig> = {}): Collector {
    return new Collector(settings(changes), {
      bucket: this.side.bucket,
      clock: this.clock,
      logger: this.#logger,
      problems: this.problems,
      snapshots: this.snapshots,
      reader: this.side.reader,
      writer: { append: (entry) => this.append(entry) },
      fileSet: () => this.fileSet.state(),
      pinnedKeys: () => [...this.pinned],
    });
  }

  #apply(
    { kind, operations, more, sequences }: Draft,
    { position, size }: Pick<Appended, "position" | "size">,
  ): void {
    const epoch = this.writer.epoch;
    const entry: ReadEntry = {
      header: header({ slot: position.slot, epoch, kind, more, sequences }),
      operations,
      position,
      size,
    };
    this.fileSet.push(entry);
  }
}

export function setUp(): { store: MemoryBucket; clock: JumpingClock; primary: Primary } {
  const store = new MemoryBucket();
  const clock = new JumpingClock();
  return { store, clock, primary: new Primary(store, clock, "a") };
}

export const keys = (store: MemoryBucket, prefix: string): string[] =>
  store
    .entries()
    .map(([key]) => key)
    .filter((key) => key.startsWith(prefix));

/** Every kept snapshot can be restored, and all claims and the file set's objects exist. */
export async function expectWhole(
  store: MemoryBucket,
  primary: Primary,
  newest: number,
): Promise<void> {
  const all = new Set(keys(store, ""));
  const { claims, position, trims } = primary.fileSet.state();
  for (const slot of claims) expect(all).toContain(logKey(slot));
  for (const key of objectKeysOf(primary.fileSet)) expect(all).toContain(key);
  const trimmed = new Set(trims.flatMap((trim) => trim.keys));
  const kept = (await primary.snapshots.list(never))
    .filter((slot) => !trimmed.has(snapshotKey(slot)))
    .slice(-newest);
  expect(kept.length).toBeGreaterThan(0);
  for (const slot of kept) {
    const snapshot = await primary.snapshots.read(slot, never);
    if (snapshot === undefined) throw new Error("the snapshot is gone");
    for (const key of objectKeysOf(snapshot)) expect(all).toContain(key);
    for (let needed = oldestSlotNeeded(snapshot); needed <= position.slot; needed++) {
      expect(all).toContain(logKey(needed));
    }
  }
}

/** Checkpoints with a snapshot each. Each one removes the WAL and the table of the one before. */
export async function grow(primary: Primary, rounds = 4): Promise<void> {
  let before: string | undefined;
  for (let round = 0; round < rounds; round++) {
    await primary.append(draft("heartbeat"));
    const table = await primary.upload(`${round}.sst`);
    const drop: Operation[] = before === undefined ? [] : [{ type: "remove", file: before }];
    await primary.checkpoint(table, primary.wal(), ...drop);
    before = `db/${round}.sst`;
    await primary.checkpoint({ type: "remove", file: "db/1.log" });
    await primary.snapshot();
  }
}
