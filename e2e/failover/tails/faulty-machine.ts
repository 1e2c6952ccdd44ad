import { execFile } from "node:child_process";
import { existsSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import type { StatusDocument } from "../../../api/src/status.ts";
import { MemberProcess } from "../../cli/member-process.ts";
import { killTree, processTree, signalTree } from "../../tools/processes.ts";
import { until } from "../../tools/wait.ts";
import type { Volume } from "./machine-volume.ts";
import type { RowClient, RowServer } from "./row-servers.ts";

const run = promisify(execFile);
export const DETECTION_MS = 1500;

/** Ends a fault. */
export type Repair = () => Promise<void>;

export interface MachineOptions {
  readonly name: string;
  readonly root: string;
  /** This machine has ten ports from here on. */
  readonly port: number;
  /** The endpoint is for this machine alone. */
  readonly store: { readonly url: string; readonly endpoint: string };
  readonly server: RowServer;
  readonly volume: (path: string) => Volume;
}

/** A member with `barrier.waitFor: Standby`. Use it only in a network namespace of its own. */
export class FaultyMachine {
  readonly member: MemberProcess;
  readonly #options: MachineOptions;
  readonly #volume: Volume;

  constructor(options: MachineOptions) {
    const { name, root, port, store, server } = options;
    const more = [
      "barrier: { waitFor: Standby }",
      `peer: { address: "127.0.0.1:${port}", node: ${name} }`,
      server.settings({ directory: join(root, name) }, port + 1),
    ];
    const failover = { detection: `${DETECTION_MS}ms` };
    this.member = new MemberProcess({
      name,
      root,
      store,
      lease: "6s",
      failover,
      more: more.join("\n"),
    });
    this.#options = options;
    this.#volume = options.volume(this.member.data);
  }

  async startEmpty(): Promise<void> {
    await this.#volume.replace();
    this.#start();
  }

  async status(): Promise<StatusDocument | undefined> {
    return (await this.member.status()) as StatusDocument | undefined;
  }

  connect(): RowClient {
    return this.#options.server.connect(this.member, this.#options.port + 1);
  }

  /** Its connections are reset, and its page cache survives. */
  async kill(): Promise<Repair> {
    await this.#end();
    return async () => this.#start();
  }

  async freeze(): Promise<Repair> {
    signalTree(this.member.pid, "SIGSTOP");
    return async () => signalTree(this.member.pid, "SIGCONT");
  }

  /** The processes end only with the repair, so that no connection is reset before. */
  async cutPower(): Promise<Repair> {
    await this.freeze();
    await this.#volume.cutPower();
    return async () => {
      await this.#end();
      await this.#volume.restorePower();
      this.#start();
    };
  }

  async loseWithVolume(): Promise<Repair> {
    await this.freeze();
    return async () => {
      await this.#end();
      await this.startEmpty();
    };
  }

  /** For a primary. Drops packets in one direction. Clients still reach the master. */
  async cutOff(direction: "Out" | "In", from: "Standbys" | "StandbysAndBucket"): Promise<Repair> {
    const { name, port, store } = this.#options;
    const [own, other] = direction === "Out" ? ["sport", "dport"] : ["dport", "sport"];
    const rules = [`tcp ${own} ${port} drop;`];
    if (from === "StandbysAndBucket") {
      rules.push(`tcp ${other} ${new URL(store.endpoint).port} drop;`);
    }
    const chain = `chain cut { type filter hook input priority 0; ${rules.join(" ")} }`;
    await run("nft", [`table ip ${name} { ${chain}; }`]);
    return async () => void (await run("nft", [`delete table ip ${name}`]));
  }

  #start(): void {
    this.#options.server.start(this.member, this.#options.port + 1);
  }

  async #end(): Promise<void> {
    await this.freeze();
    const pids = processTree(this.member.pid);
    killTree(this.member.pid);
    // The threads of a zombie may still have files open.
    const isGone = (): boolean => pids.every((pid) => !existsSync(`/proc/${pid}`));
    await until(`the processes of ${this.member.name} are gone`, isGone);
  }
}
