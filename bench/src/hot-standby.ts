import { mkdtempSync } from "node:fs";
import { Agent } from "node:http";
import { join } from "node:path";
import { buildStandbyReads } from "../../e2e/rocksdb/build-program.ts";
import { rocksdbTools } from "../../e2e/rocksdb/rocksdb-tools.ts";
import { until } from "../../e2e/tools/wait.ts";
import { BenchMember, metamaster } from "./bench-member.ts";
import { isAcknowledged, loadWhile, type WriteRequest } from "./http-load.ts";
import { timed, type Row } from "./rows.ts";

export interface HotStandbySizes {
  readonly loadSeconds: number;
  readonly detectionMs: number;
}

const LOSS_MARGIN_MS = 1500;
const ROLLOUT_PAUSE_MS = 3000;

/** Three members with `examples/standby-reads`, which needs `loadSeconds` to load its rows. */
export async function hotStandby(root: string, sizes: HotStandbySizes): Promise<Row[]> {
  const cluster = await HotCluster.create(root, sizes);
  try {
    for (const member of cluster.members) cluster.start(member);
    await cluster.untilServes();
    const { pauseMs } = await loadWhile(cluster.servers, 1, cluster.next, () => cluster.rollOut());
    const lossMs = await cluster.losePrimary();
    const row = (what: string, ms: number, bound: string, boundMs: number): Row => ({
      what,
      against: `a load of ${sizes.loadSeconds} s`,
      measured: `${(ms / 1000).toFixed(2)} s`,
      bound,
      holds: ms <= boundMs,
      figures: { ms, ...sizes },
    });
    return [
      row("longest pause in a rollout of hot standbys", pauseMs, "<= 3 s", ROLLOUT_PAUSE_MS),
      row(
        "a lost machine until the first write on a hot standby",
        lossMs,
        `<= detection (${sizes.detectionMs / 1000} s) + 1.5 s`,
        sizes.detectionMs + LOSS_MARGIN_MS,
      ),
    ];
  } finally {
    await Promise.all(cluster.members.map((member) => member.kill()));
  }
}

class HotCluster {
  readonly members: readonly BenchMember[];
  readonly servers: readonly string[];
  readonly #program: string;
  readonly #loadSeconds: number;
  #rows = 0;

  static async create(root: string, sizes: HotStandbySizes): Promise<HotCluster> {
    const found = rocksdbTools();
    if ("missing" in found) throw new Error(found.missing);
    const program = await buildStandbyReads(found.tools);
    const folder = mkdtempSync(join(root, "hot-"));
    const bucket = { url: `file://${mkdtempSync(join(root, "hot-bucket-"))}` };
    const members: BenchMember[] = [];
    for (const name of ["one", "two", "three"]) {
      const settings = [
        "gate: RoleAware",
        `failover: { detection: ${sizes.detectionMs}ms, restartGrace: 0s }`,
        `peer: { address: "127.0.0.1:0", node: ${name} }`,
      ];
      members.push(await BenchMember.create(name, folder, bucket, settings));
    }
    return new HotCluster(members, program, sizes.loadSeconds);
  }

  private constructor(members: readonly BenchMember[], program: string, loadSeconds: number) {
    this.members = members;
    this.servers = members.map(({ masterUrl }) => masterUrl);
    this.#program = program;
    this.#loadSeconds = loadSeconds;
  }

  readonly next = (): WriteRequest => ({ method: "PUT", path: `/kv/${this.#rows++}`, body: "x" });

  start(member: BenchMember): void {
    const { database, directory, masterUrl } = member;
    const args = [database, join(directory, "secondary"), new URL(masterUrl).port];
    member.start(this.#program, ...args, `${this.#loadSeconds}`);
  }

  /** The first primary loads too. */
  async untilServes(): Promise<void> {
    await this.settledPrimary();
    await this.#untilWrite(this.servers);
  }

  /** Freezes it, so that no connection is reset. Returns the ms until another member serves. */
  async losePrimary(): Promise<number> {
    const lost = await this.settledPrimary();
    lost.signalAll("SIGSTOP");
    return await timed(() =>
      this.#untilWrite(this.servers.filter((url) => url !== lost.masterUrl)),
    );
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
    return this.#until("a primary has two hot standbys", async () => {
      const statuses = await Promise.all(this.members.map((member) => member.status()));
      const hot = statuses.filter((status) => status?.canTakeOver === true);
      const index = statuses.findIndex((status) => status?.role === "Primary");
      const hasSuccessor = statuses[index]?.successor?.member !== undefined;
      return hot.length === 2 && hasSuccessor ? this.members[index] : undefined;
    });
  }

  /** One request at a time: the example has one thread, and would fall behind. */
  async #untilWrite(servers: readonly string[]): Promise<void> {
    const agent = new Agent();
    await this.#until("a write is acknowledged", async () => {
      for (const url of servers) if (await isAcknowledged(agent, url, this.next())) return true;
      return false;
    });
  }

  #until<T>(what: string, probe: () => Promise<T | undefined | false>): Promise<T> {
    return until(what, probe, { timeoutMs: 120_000 + 2000 * this.#loadSeconds });
  }
}
