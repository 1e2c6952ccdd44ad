import { mkdirSync, readFileSync } from "node:fs";
import { join, relative } from "node:path";
import { expect } from "@jest/globals";
import { fencesOf, project } from "../../docs/documents.ts";
import { installKvrocks } from "../../failover/kvrocks.ts";
import { binaryPath } from "../../servers/catalog.ts";
import { until } from "../../tools/wait.ts";
import type { TestCluster } from "../test-cluster.ts";
import { TutorialMachine, type Terminal } from "./tutorial-machine.ts";

const GUIDE = "docs/guides/without-kubernetes.md";
const BLOCKS = [
  "prepare",
  "variables",
  "init",
  "write",
  "copy",
  "enable",
  "status",
  "balance",
  "read",
  "backUp",
] as const;
type Blocks = Readonly<Record<(typeof BLOCKS)[number], string>>;

/**
 * Runs the tutorial's code blocks unchanged, on the machines that their first line names. Only
 * `systemctl` and `scp` are stand-ins, and two variables lead to the test's store.
 */
export class Tutorial {
  readonly blocks: Blocks;
  readonly machines = new Map<string, TutorialMachine>();
  readonly #cluster: TestCluster;
  readonly #clone: string;

  /** Both the text and the program come from the built clone in the folder `clone`. */
  constructor(cluster: TestCluster, clone = project) {
    const fences = fencesOf(relative(project, join(clone, GUIDE)));
    expect(fences).toHaveLength(BLOCKS.length);
    this.blocks = Object.fromEntries(fences.map(({ text }, at) => [BLOCKS[at], text])) as Blocks;
    this.#cluster = cluster;
    this.#clone = clone;
  }

  /** Boots the machines, and follows the tutorial until a client has written through HAProxy. */
  async setUp(): Promise<void> {
    const { prepare, init, write, copy, enable, status, balance } = this.blocks;
    await this.#bootMachines();
    await this.run(prepare);

    const first = (await this.start(init))[0]!;
    await first.untilShows("listens on");
    await this.run(write);
    first.child.stdin.write("\n");
    expect(await first.result()).toMatch(
      /^durability +OnReply[^]*^After a write, .* standby's disk[^]*^Writes will be protected/m,
    );

    await this.run(copy);
    await this.run(enable);
    await this.repeat(
      status,
      /m2 +Standby, can take over.*\n +m3 +Standby, can take over[^]*^successor +m/m,
    );
    expect(await this.run(balance)).toBe("OK\n");
  }

  async start(block: string): Promise<Terminal[]> {
    const { prepare, variables } = this.blocks;
    const names = /^# On (.*)/.exec(block)![1]!.split(/, | and /);
    const script = (name: string): string =>
      name === "lb" || block === prepare ? block : `${variables}\n${block}`;
    return await Promise.all(names.map((name) => this.machines.get(name)!.start(script(name))));
  }

  async run(block: string): Promise<string> {
    return (await Promise.all((await this.start(block)).map((each) => each.result()))).join("");
  }

  /** Repeats a block until it succeeds and prints `wanted`. */
  async repeat(block: string, wanted: RegExp): Promise<void> {
    let last = "";
    const failed = (error: unknown): string => ((last = String(error)), "");
    const prints = async (): Promise<boolean> =>
      wanted.test(await this.run(block).then((output) => (last = output), failed));
    const details = (): string => last + this.journal();
    await until(String(wanted), prints, { timeoutMs: 120_000, intervalMs: 2000, details });
  }

  /** Returns what the services of all machines have logged. */
  journal(): string {
    return readFileSync(join(this.#cluster.root, "journal"), "utf8");
  }

  async #bootMachines(): Promise<void> {
    const { root } = this.#cluster;
    const kvrocks = join(await installKvrocks(), "../..");
    for (const name of ["m1", "m2", "m3", "lb"]) {
      const machine = new TutorialMachine(name, root, kvrocks, this.#clone);
      this.machines.set(name, this.#cluster.endsWithTest(machine));
    }

    const lb = this.machines.get("lb")!;
    await lb.run("ip link add lan up type bridge");
    for (const [index, each] of [...this.machines.values()].entries()) {
      await each.connect(lb, index + 1);
    }

    const store = join(root, "store");
    for (const name of ["my-bucket", "my-backups"]) {
      mkdirSync(join(store, name), { recursive: true });
    }
    const options = "--quiet --keep-alive --port :9000 --access YOUR_KEY --secret YOUR_SECRET";
    await lb.start(`${binaryPath("versitygw")} ${options} posix ${store}`);
  }
}
