import { spawn, type ChildProcessWithoutNullStreams } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { project } from "../../docs/documents.ts";
import { until } from "../../tools/wait.ts";

const NAMESPACES = ["--net", "--mount", "--uts"];
const STORE = "http://10.0.0.4:9000";

/** A process, with both of its outputs. */
export class Terminal {
  readonly child: ChildProcessWithoutNullStreams;
  readonly code: Promise<unknown>;
  output = "";

  constructor(program: string, args: readonly string[], env: NodeJS.ProcessEnv) {
    this.child = spawn(program, args, { env });
    for (const stream of [this.child.stdout, this.child.stderr]) {
      stream.on("data", (bytes: Buffer) => (this.output += bytes.toString()));
    }
    this.code = once(this.child, "close").then(([code]: unknown[]) => code);
  }

  async untilShows(text: string): Promise<void> {
    const isOver = (): boolean => this.output.includes(text) || this.child.exitCode !== null;
    await until(text, isOver, { timeoutMs: 120_000, details: () => this.output });
    if (!this.output.includes(text)) throw new Error(`It has exited:\n${this.output}`);
  }

  /** Returns the output, or throws it if the process fails. */
  async result(): Promise<string> {
    if ((await this.code) === 0) return this.output;
    throw new Error(`${this.child.spawnargs.at(-1)}\n${this.output}`);
  }
}

/** Namespaces with their own network, processes, users and system folders (boot.sh). */
export class TutorialMachine {
  readonly #first: Terminal;
  readonly #env: NodeJS.ProcessEnv;

  /**
   * All machines see the folder `shared`. Their services log to its file `journal`. The command
   * `metamaster` comes from the built clone `installed`, and this clone is in /opt/clone.
   */
  constructor(name: string, shared: string, kvrocks: string, installed: string) {
    this.#env = {
      PATH: "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
      JOURNAL: join(shared, "journal"),
      METAMASTER_BUCKET_ENDPOINT: STORE,
      METAMASTER_BACKUP_BUCKET_ENDPOINT: STORE,
    };
    const script = join(import.meta.dirname, "boot.sh");
    const boot = ["sh", script, name, shared, project, kvrocks, installed];
    const options = [...NAMESPACES, "--pid", "--kill-child", "--mount-proc"];
    this.#first = new Terminal("unshare", [...options, ...boot], this.#env);
  }

  /** Connects this machine to the bridge `lan` of `hub`, where the link is called `port<number>`. */
  async connect(hub: TutorialMachine, number: number): Promise<void> {
    const own = await this.#pid();
    const other = await hub.#pid();
    const link = `link add eth0 netns ${own} type veth peer name port${number} netns ${other}`;
    await new Terminal("ip", link.split(" "), this.#env).result();
    await hub.run(`ip link set port${number} master lan up`);
    await this.run(`ip address add 10.0.0.${number}/24 dev eth0; ip link set eth0 up`);
  }

  async start(script: string): Promise<Terminal> {
    const pid = await this.#pid();
    const options = [`--target=${pid}`, ...NAMESPACES, `--pid=/proc/${pid}/ns/pid_for_children`];
    return new Terminal("nsenter", [...options, "sh", "-ec", script], this.#env);
  }

  async run(script: string): Promise<string> {
    return await (await this.start(script)).result();
  }

  /** The kernel kills all other processes when process 1 ends. */
  async end(): Promise<void> {
    this.#first.child.stdin.destroy();
    await this.#first.code;
  }

  /** Before the boot has ended, a command would change the host's files. */
  async #pid(): Promise<number | undefined> {
    await this.#first.untilShows("booted");
    if (this.#first.child.exitCode !== null) throw new Error("The machine is off.");
    return this.#first.child.pid;
  }
}
