import { randomBytes } from "node:crypto";
import { cpSync, mkdirSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { BEGINNINGS } from "../../../replica/testing/beginnings.ts";
import { layoutOf } from "../../../runtime/app/layer-config.ts";
import {
  historyOf,
  openHistory,
  replicaDeps,
  type History,
} from "../../../runtime/app/open-history.ts";
import { openStore } from "../../../runtime/app/store.ts";
import { openSystem } from "../../../runtime/app/system.ts";
import { EncryptedBucket } from "../../../bucket/encryption/encrypted-bucket.ts";
import { EncryptionKeys } from "../../../bucket/encryption/encryption-keys.ts";
import { MemoryBucket } from "../../../bucket/testing/memory-bucket.ts";
import { loadConfig } from "../../../runtime/config/load-config.ts";
import { CLUSTER_KEY, logKey, snapshotKey, type Position } from "../../../log/format/entry.ts";
import { oldestSlotNeeded } from "../../../log/format/mutable-file-set.ts";
import type { Snapshot } from "../../../log/format/snapshot.ts";
import { encodeCluster } from "../../../log/cluster-identity.ts";
import { StateStore } from "../../../replica/disk/local-state.ts";
import type { ReplicaDeps } from "../../../replica/disk/replica-deps.ts";
import { LocalReplica } from "../../../replica/reconcile/local-replica.ts";
import { deadline, RecordingLogger, World } from "../../../replica/testing/replica-world.ts";
import { runCli } from "../cli.ts";

export interface OpenedMember {
  readonly history: History;
  readonly replica: ReplicaDeps;
  readonly disk: LocalReplica;
  readonly logger: RecordingLogger;
}

/**
 * A cluster without running members, in a folder bucket with or without encryption. Its log was
 * trimmed, and it has two snapshots and later entries.
 */
export class StoredCluster {
  readonly world: World;
  readonly objects = new Map<string, Uint8Array>();
  end!: Position;
  staleSlot!: number;
  snapshots!: readonly [older: Snapshot, newest: Snapshot];
  #isEncrypted = false;
  readonly #sealed = new Map<string, Uint8Array>();

  private constructor(world: World) {
    this.world = world;
  }

  /** The disk `standby` is at the end of the log, and `stale` at a slot that was trimmed. */
  static async create(uid?: string): Promise<StoredCluster> {
    const cluster = new StoredCluster(await World.open(uid));
    await cluster.#write();
    for (const name of ["keys", "other-keys"]) {
      mkdirSync(cluster.path(name));
      writeFileSync(cluster.path(`${name}/1`), randomBytes(32).toString("base64"));
    }
    const identity = encodeCluster({ ...cluster.world.cluster, url: cluster.url });
    for (const [key, bytes] of cluster.objects) {
      cluster.#sealed.set(key, await cluster.encrypt(key, key === CLUSTER_KEY ? identity : bytes));
    }
    return cluster;
  }

  async #write(): Promise<void> {
    const { world } = this;
    // Only barriers and checkpoints make entries, so the slots are the same on a slow machine.
    const primary = world.member("primary", { baseAfterSlots: 1, maxDelayMs: 3_600_000 });
    await primary.lead();
    await primary.checkpoint();
    const database = await primary.create();
    for (let round = 0; round < 4; round++) {
      await database.put(5);
      await (round === 0 ? primary.checkpoint() : primary.barrier());
      if (round === 0) this.staleSlot = (await world.member("stale").follow()).seen.slot;
      if (round === 1) await database.flush();
      if (round > 0) await primary.checkpoint();
    }
    for (let round = 0; round < 3; round++) {
      await database.put(5);
      await primary.barrier();
    }
    await primary.die();
    this.end = (await world.member("standby").follow()).seen;
    const slots = await world.snapshots.list(deadline());
    const kept = slots.slice(-2).map((slot) => world.snapshots.read(slot, deadline()));
    const [older, newest] = (await Promise.all(kept)) as [Snapshot, Snapshot];
    this.snapshots = [older, newest];
    for (const [key, bytes] of world.bucket.entries()) this.objects.set(key, bytes);
    for (const slot of slots.slice(0, -2)) this.objects.delete(snapshotKey(slot));
    for (let slot = 1; slot < oldestSlotNeeded(older); slot++) this.objects.delete(logKey(slot));
  }

  path(name: string): string {
    return join(this.world.root, name);
  }

  get url(): string {
    return `file://${this.path("case/bucket")}`;
  }

  /** Undoes all changes, except on `standby` and `primary`: their copies would count as damaged. */
  reset(isEncrypted: boolean): void {
    this.#isEncrypted = isEncrypted;
    rmSync(this.path("case"), { recursive: true, force: true });
    for (const [key, bytes] of isEncrypted ? this.#sealed : this.objects) this.poke(key, bytes);
    cpSync(this.path("stale"), this.path("case/stale"), { recursive: true });
    const keys = isEncrypted ? `, encryptionKeysDirectory: ${this.path("keys")}` : "";
    writeFileSync(
      this.path("case/metamaster.yaml"),
      `{cluster: test, member: m, dataDirectory: new, durability: Async, restoreInPlace: Allow, bucket: {url: "${this.url}"${keys}}}`,
    );
  }

  fileOf(key: string): string {
    return this.path(`case/bucket/${key}`);
  }

  poke(key: string, bytes: Uint8Array): void {
    mkdirSync(dirname(this.fileOf(key)), { recursive: true });
    writeFileSync(this.fileOf(key), bytes);
  }

  async encrypt(key: string, bytes: Uint8Array, keys = "keys"): Promise<Uint8Array> {
    const store = new MemoryBucket();
    const deps = { keys: await EncryptionKeys.open(this.path(keys)), onRejected: () => undefined };
    await new EncryptedBucket(store, deps).putIfAbsent(key, bytes, {});
    return store.entries()[0]![1];
  }

  /** The bytes that a member with this cluster's settings would store. */
  async asStored(key: string, bytes: Uint8Array): Promise<Uint8Array> {
    return this.#isEncrypted ? await this.encrypt(key, bytes) : bytes;
  }

  async cli(...args: string[]): Promise<{ readonly code: number; readonly text: string }> {
    let text = "";
    const write = (more: string): string => (text += more);
    const code = await runCli(
      args,
      {
        streams: { out: write, err: write, isTerminal: false },
        environment: { METAMASTER_CONFIG: this.path("case/metamaster.yaml") },
        system: openSystem(),
        signal: deadline(),
      },
      { onStop: () => undefined, onDefect: () => undefined, exit: () => undefined },
    );
    return { code, text };
  }

  /** Wired as `metamaster run` does it. */
  async open(directory: "new" | "standby" | "stale" | "primary"): Promise<OpenedMember> {
    const path = this.path(
      ["standby", "primary"].includes(directory) ? directory : `case/${directory}`,
    );
    const { config } = await loadConfig({
      file: this.path("case/metamaster.yaml"),
      assignments: [`dataDirectory=${path}`],
      environment: {},
    });
    const system = openSystem();
    const logger = new RecordingLogger();
    const { store, cluster } = await openHistory(config, system, logger, deadline());
    await store.once.close();
    // A member's reader has no `HistoryCheck`.
    const history = historyOf(await openStore(config, system, logger), cluster, system, logger);
    const progress = { report: () => undefined };
    const replica = replicaDeps(history, layoutOf(config), { system, logger, progress });
    const deps = {
      replica,
      snapshots: history.snapshots,
      store: new StateStore(system.fs, replica.folders),
      run: { member: directory, nonce: "ab".repeat(16), bootId: "boot-1" },
      untilConformant: async () => undefined,
    };
    const disk = new LocalReplica(deps, {
      beginning: BEGINNINGS[config.bootstrap.type ?? "New"],
      farSlots: Infinity,
    });
    return { history, replica, logger, disk };
  }
}
