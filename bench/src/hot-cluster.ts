import { mkdtempSync } from "node:fs";
import { Agent } from "node:http";
import { join } from "node:path";
import { buildHotStandby } from "../../e2e/rocksdb/build-program.ts";
import { rocksdbTools } from "../../e2e/rocksdb/rocksdb-tools.ts";
import { until } from "../../e2e/tools/wait.ts";
import type { BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { BenchMember, metamaster } from "./bench-member.ts";
import { isAcknowledged, type WriteRequest } from "./http-load.ts";
import { StoreLink } from "./store-link.ts";

const WAIT = { timeoutMs: 300_000, intervalMs: 10 };

export interface HotOptions {
  /** The flags of the example. */
  readonly flags: readonly string[];
  readonly detectionMs: number;
}

/** Three members with `examples/hot-standby`. Each has its own link to the store. */
export class HotCluster {
  readonly links = new Map<BenchMember, StoreLink>();
  readonly #program: string;
  readonly #flags: readonly string[];
  #rows = 0;

  /** Starts a cluster, runs `work` once it serves, and ends the cluster. */
  static async during<T>(
    root: string,
    bucket: BucketConfig,
    { flags, detectionMs }: HotOptions,
    work: (cluster: HotCluster) => Promise<T>,
  ): Promise<T> {
    const found = rocksdbTools();
    if ("missing" in found) throw new Error(found.missing);
    const cluster = new HotCluster(await buildHotStandby(found.tools), flags);
    const folder = mkdtempSync(join(root, "hot-"));
    try {
      for (const name of ["one", "two", "three"]) {
        const link = await StoreLink.start(bucket);
        const member = await BenchMember.create(name, folder, link.bucket, [
          "gate: RoleAware",
          "exclude: [state]",
          "barrier: { waitFor: Standby }",
          `failover: { detection: ${detectionMs}ms, restartGrace: 0s }`,
          `peer: { address: "127.0.0.1:0", node: ${name} }`,
        ]);
        cluster.links.set(member, link);
        cluster.start(member);
      }
      await cluster.settledPrimary();
      await cluster.untilServedBy(cluster.members);
      return await work(cluster);
    } finally {
      await Promise.all(cluster.members.map((member) => member.kill()));
      for (const link of cluster.links.values()) await link.stop();
    }
  }

  private constructor(program: string, flags: readonly string[]) {
    this.#program = program;
    this.#flags = flags;
  }

  get members(): readonly BenchMember[] {
    return [...this.links.keys()];
  }

  readonly next = (): WriteRequest => ({ method: "PUT", path: `/kv/${this.#rows++}`, body: "x" });

  start(member: BenchMember): void {
    const { directory, masterUrl } = member;
    const args = [join(directory, "data"), join(directory, "secondary"), new URL(masterUrl).port];
    member.start(this.#program, ...args, ...this.#flags);
  }

  /** Freezes a primary, so that no connection is reset. Returns the member that serves next. */
  lose(primary: BenchMember): Promise<BenchMember> {
    primary.signalAll("SIGSTOP");
    return this.untilServedBy(this.members.filter((member) => member !== primary));
  }

  /** As the operator does it: the standbys first, and the primary after a switchover. */
  async rollOut(): Promise<void> {
    const primary = await this.settledPrimary();
    for (const member of [...this.members.filter((each) => each !== primary), primary]) {
      if (member === primary) {
        await metamaster(["switchover", "--config", member.config], member.directory);
      }
      await member.stop();
      this.start(member);
      await this.settledPrimary();
    }
  }

  /** Waits until both standbys have loaded, and one of them is the successor. */
  settledPrimary(): Promise<BenchMember> {
    const probe = async (): Promise<BenchMember | undefined> => {
      const statuses = await Promise.all(this.members.map((member) => member.status()));
      const hot = statuses.filter((status) => status?.canTakeOver === true);
      const index = statuses.findIndex((status) => status?.role === "Primary");
      const hasSuccessor = statuses[index]?.successor?.member !== undefined;
      return hot.length === 2 && hasSuccessor ? this.members[index] : undefined;
    };
    return until("a primary has two hot standbys", probe, { ...WAIT, intervalMs: 250 });
  }

  /** Returns the first of these members that acknowledges a write. */
  untilServedBy(members: readonly BenchMember[]): Promise<BenchMember> {
    const agent = new Agent();
    // One request at a time, because the example has one thread, and would fall behind.
    const probe = async (): Promise<BenchMember | undefined> => {
      for (const member of members) {
        if (await isAcknowledged(agent, member.masterUrl, this.next())) return member;
      }
      return undefined;
    };
    return until("a write is acknowledged", probe, WAIT);
  }
}
