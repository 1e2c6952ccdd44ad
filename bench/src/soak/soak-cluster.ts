import type { BenchBucket } from "../bench-member.ts";
import { BenchMember } from "../bench-member.ts";
import { freePort } from "../../../e2e/tools/free-port.ts";
import { CpuLimit, type CpuResources } from "./cpu-limit.ts";
import type { Observation } from "./tally.ts";

export interface SoakClusterConfig {
  readonly directory: string;
  readonly bucket: BenchBucket;
  /** The path of the test master. */
  readonly program: string;
  /** Rows a second. */
  readonly rate: number;
  /** For each sidecar. Undefined: no control group. */
  readonly cpu: CpuResources | undefined;
  /** More lines for each member's configuration. */
  readonly settings: readonly string[];
}

/**
 * Executes a command in its own session, and kills it when this process ends. Linux may divide CPU
 * time between sessions first, as between containers.
 */
export const OWN_SESSION = ["setpriv", "--pdeathsig=KILL", "setsid"] as const;

const ROWS_PER_BARRIER = 50;
/** With rows of 200 bytes, RocksDB flushes about every ten seconds. */
const WRITE_BUFFER_BYTES_PER_RATE = 2500;
/** Short times, so that snapshots are written and garbage is collected all the time. */
const HOUSEKEEPING = [
  "checkpoint: { interval: 30s }",
  "retention: { window: 2m, gracePeriod: 1m }",
];

interface Parts {
  readonly command: readonly string[];
  readonly healthUrl: string;
  readonly limit: CpuLimit | undefined;
}

/** Three members whose master writes rows by itself, and waits for a barrier after each group. */
export class SoakCluster {
  readonly #parts = new Map<BenchMember, Parts>();

  get members(): BenchMember[] {
    return [...this.#parts.keys()];
  }

  get limits(): CpuLimit[] {
    return [...this.#parts.values()].flatMap(({ limit }) => limit ?? []);
  }

  /** Call `end` also if this fails. */
  async start(config: SoakClusterConfig): Promise<void> {
    const { directory, bucket, program, rate, cpu, settings } = config;
    for (const name of ["alpha", "beta", "gamma"]) {
      const port = await freePort();
      const healthUrl = `http://127.0.0.1:${port}/`;
      const member = await BenchMember.create(name, directory, bucket, [
        `peer: { address: "127.0.0.1:0", node: ${name} }`,
        `health: { http: "${healthUrl}" }`,
        ...HOUSEKEEPING,
        ...settings,
      ]);
      const flags = {
        rate,
        group: ROWS_PER_BARRIER,
        "write-buffer": rate * WRITE_BUFFER_BYTES_PER_RATE,
        barrier: `${member.sidecarUrl}/v1/barrier`,
        health: port,
      };
      const options = Object.entries(flags).map(([flag, value]) => `--${flag}=${value}`);
      const master = [program, "write", member.database, ...options];
      const quiet = ["sh", "-c", 'exec "$@" > /dev/null', "master", ...master];
      const limit = cpu === undefined ? undefined : new CpuLimit(name, cpu);
      const command = limit === undefined ? quiet : CpuLimit.outside(quiet);
      this.#parts.set(member, { command, healthUrl, limit });
      member.wrapper = OWN_SESSION;
      member.start(...command);
    }
  }

  /** The limit applies once the members have started, which would take long under it. */
  async applyLimits(): Promise<void> {
    for (const [member, { limit }] of this.#parts) {
      if (limit === undefined) continue;
      const status = await member.status();
      if (status === undefined) throw new Error(`${member.name} doesn't answer`);
      limit.add(status.pid);
    }
  }

  async restart(member: BenchMember): Promise<void> {
    await member.kill();
    member.start(...(this.#parts.get(member)?.command ?? []));
  }

  /** Leaves out the members that don't answer. */
  async observe(members = this.members): Promise<Observation[]> {
    const all = await Promise.all(members.map((member) => this.#observe(member)));
    return all.filter((each) => each !== undefined);
  }

  async end(): Promise<void> {
    await Promise.all(this.members.map((member) => member.kill()));
    for (const limit of this.limits) await limit.remove();
  }

  async #observe(member: BenchMember): Promise<Observation | undefined> {
    const status = await member.status();
    if (status === undefined) return undefined;
    if (status.role !== "Primary") return { status, grantAge: 0, pauses: 0, row: 0 };
    const metrics = await textOf(`${member.sidecarUrl}/metrics`);
    const [, greatest = 0] = /^metamaster_grant_age_max_seconds\S* (\S+)/m.exec(metrics) ?? [];
    const [, pauses = 0] = /^metamaster_master_pauses_total\S* (\S+)/m.exec(metrics) ?? [];
    return {
      status,
      grantAge: Math.max(Number(greatest), status.successor?.grantAgeSeconds ?? 0),
      pauses: Number(pauses),
      row: Number(await textOf(this.#parts.get(member)?.healthUrl ?? "")),
    };
  }
}

/** Empty if there is no answer. */
async function textOf(url: string): Promise<string> {
  try {
    return await (await fetch(url, { signal: AbortSignal.timeout(5000) })).text();
  } catch {
    return "";
  }
}
