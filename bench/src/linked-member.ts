import { execFile } from "node:child_process";
import { mkdirSync, readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import type { BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { freePort } from "../../e2e/tools/free-port.ts";
import { BenchMember } from "./bench-member.ts";
import { benchProgram } from "./bench-program.ts";
import { StoreLink } from "./store-link.ts";

/** A database and the link of each member, scaled down together. */
export interface LinkedSizes {
  readonly tables: number;
  readonly tableBytes: number;
  readonly bytesPerSecond: number;
}

/** A member with the master in `bench/compacting`, and with its own link to the store. */
export class LinkedMember {
  readonly member: BenchMember;
  readonly link: StoreLink;
  readonly masterUrl: string;
  readonly #program: string;
  readonly #flags: readonly string[];

  private constructor(
    member: BenchMember,
    link: StoreLink,
    master: { readonly program: string; readonly port: number; readonly tableBytes: number },
  ) {
    const { program, port, tableBytes } = master;
    this.member = member;
    this.link = link;
    this.masterUrl = `http://127.0.0.1:${port}`;
    this.#program = program;
    this.#flags = [`--db=${member.database}`, `--port=${port}`, `--table-bytes=${tableBytes}`];
  }

  /** The link is not throttled yet. `settings` are lines of YAML. */
  static async create(
    name: string,
    root: string,
    bucket: BucketConfig,
    { tableBytes }: LinkedSizes,
    settings: readonly string[],
  ): Promise<LinkedMember> {
    const program = await benchProgram("compacting", "compacting-master");
    const link = await StoreLink.start(bucket);
    const port = await freePort();
    const more = [`health: { tcp: "127.0.0.1:${port}" }`, ...settings];
    const member = await BenchMember.create(name, root, link.bucket, more);
    return new LinkedMember(member, link, { program, port, tableBytes });
  }

  /** Creates the database, before the first start. */
  async fill({ tables }: LinkedSizes): Promise<void> {
    mkdirSync(this.member.database, { recursive: true });
    await promisify(execFile)(this.#program, [...this.#flags, `--fill=${tables}`]);
  }

  start(): void {
    this.member.start(this.#program, ...this.#flags);
  }

  /** Throws unless the master answers with 200. */
  async request(method: "POST" | "PUT", path: string, body = ""): Promise<void> {
    const answer = await fetch(`${this.masterUrl}${path}`, { method, body });
    const text = await answer.text();
    if (!answer.ok) throw new Error(`${method} ${path} failed with ${answer.status}: ${text}`);
  }

  /** The bytes of each table file, by its name. */
  tables(): Map<string, number> {
    const { database } = this.member;
    const names = readdirSync(database).filter((name) => name.endsWith(".sst"));
    const bytesOf = (name: string): number =>
      statSync(join(database, name), { throwIfNoEntry: false })?.size ?? 0;
    return new Map(names.map((name) => [name, bytesOf(name)]));
  }

  async end(): Promise<void> {
    await this.member.kill();
    await this.link.stop();
  }
}
