import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { METAMASTER, type MemberProcess } from "../cli/member-process.ts";
import { until } from "../tools/wait.ts";

/** A line of `metamaster changes -o json`, as a consumer knows it from the documentation. */
export interface Line {
  readonly op: string;
  readonly slot: number;
  readonly columnFamily?: string;
  readonly key?: string;
  readonly end?: string;
  readonly value?: string;
  readonly reason?: string;
  readonly cursor?: string;
}

/** Ignores an incomplete last line. */
export const parseLines = (text: string): Line[] =>
  text
    .split("\n")
    .slice(0, -1)
    .map((line) => JSON.parse(line) as Line);

/** Some `resolved` lines depend on the time, so two readers may get different ones. */
export const withoutResolved = (lines: readonly Line[]): Line[] =>
  lines.filter(({ op }) => op !== "resolved");

/** Throws if the command fails. */
export async function outputOf(member: MemberProcess, ...args: string[]): Promise<string> {
  const { code, out, err } = await member.cli(...args);
  if (code !== 0) throw new Error(`metamaster ${args.join(" ")} exited with ${code}: ${err}`);
  return out;
}

export async function linesAfter(member: MemberProcess, cursor: string): Promise<Line[]> {
  return parseLines(await outputOf(member, "changes", "--after", cursor, "-o", "json"));
}

/** A Node.js program that runs until the test ends it. */
export class Background {
  out = "";
  err = "";
  readonly exited: Promise<unknown[]>;
  readonly #child: ChildProcess;

  constructor(args: readonly string[]) {
    this.#child = spawn(process.execPath, args, { stdio: ["ignore", "pipe", "pipe"] });
    this.#child.stdout?.on("data", (chunk: Buffer) => (this.out += chunk.toString()));
    this.#child.stderr?.on("data", (chunk: Buffer) => (this.err += chunk.toString()));
    this.exited = once(this.#child, "close");
  }

  static changes({ config }: MemberProcess, ...args: string[]): Background {
    return new Background([METAMASTER, "changes", "--config", config, ...args]);
  }

  async untilPrints(text: string): Promise<void> {
    const details = (): string => `${this.out.slice(-1000)}\n${this.err}`;
    await until(`it prints ${text}`, () => (this.out + this.err).includes(text), { details });
  }

  async end(): Promise<void> {
    this.#child.kill("SIGKILL");
    await this.exited;
  }
}
