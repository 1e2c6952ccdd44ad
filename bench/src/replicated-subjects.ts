import { randomBytes } from "node:crypto";
import { mkdtempSync } from "node:fs";
import { join } from "node:path";
import type { BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { flags } from "../../e2e/cluster/flags.ts";
import { buildPrograms } from "../../e2e/cluster/programs.ts";
import { GuardedProcess } from "../../e2e/servers/guarded-process.ts";
import { freePort } from "../../e2e/tools/free-port.ts";
import { signalTree } from "../../e2e/tools/processes.ts";
import { until } from "../../e2e/tools/wait.ts";
import { BenchMember } from "./bench-member.ts";
import type { WriteRequest } from "./http-load.ts";

const VALUE = randomBytes(300).toString("hex");

/** The server that accepts the writes, and the processes that belong to it. */
interface Leader {
  readonly url: string;
  readonly signal: (signal: NodeJS.Signals) => void;
  /** Returns the function that starts it again. */
  readonly kill: () => Promise<() => Promise<void>>;
}

/** What a client sees of a replicated database. */
export interface Subject {
  readonly servers: readonly string[];
  readonly next: () => WriteRequest;
  /** Waits until the other two servers follow it. */
  readonly leader: () => Promise<Leader>;
}

/**
 * Three members with `examples/kv-master`. `settings` returns lines of YAML. Writes are protected
 * by the proxy of `durability: OnReply`, or by the master's own call of the barrier.
 */
export async function withMembers<T>(
  root: string,
  bucket: BucketConfig,
  options: {
    readonly protection: "OnReply" | "Barrier";
    readonly settings: (name: string) => readonly string[];
  },
  use: (subject: Subject) => Promise<T>,
): Promise<T> {
  const folder = mkdtempSync(join(root, "members-"));
  const members: BenchMember[] = [];
  for (const name of ["one", "two", "three"]) {
    const member = await BenchMember.create(name, folder, bucket, options.settings(name));
    if (options.protection === "OnReply") await member.useProxy();
    members.push(member);
  }
  const leader = async (): Promise<Leader> => {
    const primary = await until("a primary and two standbys", () => settledPrimary(members), {
      timeoutMs: 120_000,
    });
    return {
      url: primary.clientUrl,
      signal: (signal) => primary.signalAll(signal),
      kill: () => primary.kill().then(() => async () => primary.startKeyValueMaster()),
    };
  };
  try {
    for (const member of members) member.startKeyValueMaster();
    await leader();
    let row = 0;
    return await use({
      servers: members.map(({ clientUrl }) => clientUrl),
      next: () => ({ method: "PUT", path: `/kv/row-${row++}`, body: VALUE }),
      leader,
    });
  } finally {
    await Promise.all(members.map((member) => member.kill()));
  }
}

/** It has the successor that its settings ask for. */
async function settledPrimary(members: readonly BenchMember[]): Promise<BenchMember | undefined> {
  const statuses = await Promise.all(members.map((member) => member.status()));
  const standbys = statuses.filter((status) => status?.role === "Standby").length;
  const index = statuses.findIndex((status) => status?.role === "Primary");
  const reason = statuses[index]?.successor?.problem?.reason;
  const isWaiting = reason !== undefined && reason !== "NoPeerAddress";
  return standbys === members.length - 1 && !isWaiting ? members[index] : undefined;
}

const threeUrls = (): Promise<string[]> =>
  Promise.all([1, 2, 3].map(async () => `http://127.0.0.1:${await freePort()}`));

/** Three nodes with etcd's default settings. */
export async function withEtcd<T>(root: string, use: (subject: Subject) => Promise<T>): Promise<T> {
  const { kube } = await buildPrograms(["kube"], (line) => console.log(line));
  const servers = await threeUrls();
  const peers = await threeUrls();
  const start = (index: number): Promise<GuardedProcess> => {
    const client = servers[index] ?? "";
    const peer = peers[index] ?? "";
    const folder = join(root, `etcd-${index}`);
    const options = flags({
      name: `node${index}`,
      "data-dir": folder,
      "log-level": "error",
      "listen-client-urls": client,
      "advertise-client-urls": client,
      "listen-peer-urls": peer,
      "initial-advertise-peer-urls": peer,
      "initial-cluster": peers.map((url, each) => `node${each}=${url}`).join(","),
    });
    return GuardedProcess.start([kube, "etcd", ...options], {}, folder);
  };
  const nodes = await Promise.all([0, 1, 2].map(start));
  const leader = (): Promise<Leader> =>
    until("etcd has a leader", async () => {
      const statuses = await Promise.all(servers.map(etcdStatus));
      const [id, ...others] = new Set(statuses.map((status) => status?.leader));
      const index = statuses.findIndex((status) => status?.header.member_id === id);
      const node = nodes[index];
      const url = servers[index];
      if (id === undefined || others.length > 0 || node === undefined || url === undefined) {
        return undefined;
      }
      const restart = async (): Promise<void> => void (nodes[index] = await start(index));
      return {
        url,
        signal: (signal) => signalTree(node.pid, signal),
        kill: () => node.stop("keep").then(() => restart),
      };
    });
  try {
    await leader();
    let row = 0;
    const value = btoa(VALUE);
    const body = (): string => JSON.stringify({ key: btoa(`row-${row++}`), value });
    const next = (): WriteRequest => ({ method: "POST", path: "/v3/kv/put", body: body() });
    return await use({ servers, next, leader });
  } finally {
    await Promise.all(nodes.map((node) => node.stop("remove")));
  }
}

interface EtcdStatus {
  readonly header: { readonly member_id: string };
  readonly leader?: string;
}

async function etcdStatus(url: string): Promise<EtcdStatus | undefined> {
  try {
    const answer = await fetch(`${url}/v3/maintenance/status`, { method: "POST", body: "{}" });
    return answer.ok ? ((await answer.json()) as EtcdStatus) : undefined;
  } catch {
    return undefined;
  }
}
