import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach } from "@jest/globals";
import { until } from "../tools/wait.ts";
import { MemberProcess, type MemberOptions } from "./member-process.ts";
import { SmallDisk } from "./small-disk.ts";

/**
 * The members of a test, with their bucket in a temporary folder. Create it at the top of a file or
 * of a `describe` block: every test starts with an empty cluster, and its processes end with it.
 */
export class TestCluster {
  /** New for each test. */
  root = "";
  readonly members: MemberProcess[] = [];
  readonly #processes: { readonly end: () => Promise<void> }[] = [];
  readonly #disks: SmallDisk[] = [];
  readonly #more: string;

  /** `more` is YAML for each member, in addition to the member's own. */
  constructor({ more = "" }: Pick<MemberOptions, "more"> = {}) {
    this.#more = more;
    beforeEach(() => {
      this.root = mkdtempSync(join(tmpdir(), "metamaster-e2e-"));
    });
    afterEach(async () => {
      await this.end();
      for (const disk of this.#disks.splice(0)) disk.unmount();
      this.members.length = 0;
      // Processes that were killed a moment ago may still write.
      rmSync(this.root, { recursive: true, force: true, maxRetries: 20, retryDelay: 50 });
    });
  }

  /** Creates a member. The test starts it. */
  member(name: string, options: Partial<MemberOptions> = {}): MemberProcess {
    const more = [this.#more, options.more ?? ""].filter(Boolean).join("\n");
    return this.add(new MemberProcess({ name, root: this.root, ...options, more }));
  }

  add(member: MemberProcess): MemberProcess {
    this.members.push(member);
    return this.endsWithTest(member);
  }

  /** Starts a member with the example master and waits until it has this role. */
  async start(
    name: string,
    role: "Primary" | "Standby",
    options?: Partial<MemberOptions>,
  ): Promise<MemberProcess> {
    const member = this.member(name, options);
    member.startKeyValueMaster();
    await member.untilRole(role);
    return member;
  }

  /** Waits for a primary of a later epoch than 1. */
  async laterPrimary(): Promise<MemberProcess> {
    return await until(
      "a member is primary in a later epoch",
      async () => {
        for (const member of this.members) {
          const status = await member.status();
          if (status?.["role"] === "Primary" && Number(status["epoch"]) > 1) return member;
        }
        return undefined;
      },
      { details: () => this.members.map(({ output }) => output).join("\n") },
    );
  }

  /** Waits until a member is primary, in any epoch, and its master is not paused. */
  async leadingPrimary(): Promise<MemberProcess> {
    return await until(
      "a primary leads",
      async () => {
        for (const member of this.members) {
          const isPaused = (await member.problems())?.some(({ code }) => code === "MasterPaused");
          if (isPaused === false && (await member.status())?.["role"] === "Primary") return member;
        }
        return undefined;
      },
      { details: () => this.members.map(({ output }) => output).join("\n") },
    );
  }

  /** Another process that must not outlive the test. */
  endsWithTest<P extends { readonly end: () => Promise<void> }>(process: P): P {
    this.#processes.push(process);
    return process;
  }

  /** Kills all processes, the newest first. */
  async end(): Promise<void> {
    for (const process of this.#processes.splice(0).toReversed()) await process.end();
  }

  smallDisk(path: string, mebibytes: number): SmallDisk {
    const disk = SmallDisk.mount(path, mebibytes);
    this.#disks.push(disk);
    return disk;
  }
}
