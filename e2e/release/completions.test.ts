/** Presses Tab in real shells. */
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "@jest/globals";
import { addCompletions } from "../../release/documentation.ts";
import { requireOnPath } from "../tools/apt.ts";
import { until } from "../tools/wait.ts";

/** What is typed, and the arguments that result. */
const CASES = [
  ["switcho\t--tim\t", "switchover --timeout"],
  ["backup cre\t--na\t", "backup create --name"],
  ["status -o j\t", "status -o json"],
  ["status --output=j\t", "status --output=json"],
  ["status --config my-\t", "status --config my-file"],
  ["run -- ./my-\t", "run -- ./my-file"],
  ["switchover --to my-\t", "switchover --to my-"],
  ["watchd\t", "watchd"],
] as const;

const folder = mkdtempSync(join(tmpdir(), "metamaster-completions-"));
const options = { cwd: folder, env: { PATH: process.env["PATH"], HOME: folder, TERM: "xterm" } };

beforeAll(async () => {
  writeFileSync(join(folder, "my-file"), "");
  await addCompletions(folder);
});
afterAll(() => rmSync(folder, { recursive: true, force: true }));

/** The arguments that `metamaster` gets for each case, in a terminal. */
async function typeInto(shell: string, setup: string): Promise<string[]> {
  const file = join(folder, "called");
  writeFileSync(file, "");
  const called = (): string[] => readFileSync(file, "utf8").split("\n").slice(0, -1);
  const child = spawn("script", ["--quiet", "--command", shell, "/dev/null"], options);
  const closed = once(child, "close");
  let screen = "";
  child.stdout.on("data", (bytes: Buffer) => (screen += bytes.toString()));
  try {
    child.stdin.write(`${setup}; metamaster() { echo "$*" >>called; }\n`);
    for (const [index, [typed]] of CASES.entries()) {
      child.stdin.write(`metamaster ${typed}\n`);
      await until(typed, () => called().length > index, { details: () => screen });
    }
    return called();
  } finally {
    child.stdin.end("exit\n");
    await closed;
  }
}

const expected = CASES.map(([, line]) => line);

test("bash completes commands, options, choices and files, but no hidden command", async () => {
  expect(await typeInto("bash --norc", "source completions/metamaster.bash")).toEqual(expected);
});

test("zsh does the same", async () => {
  requireOnPath("zsh");
  const setup = "fpath+=($PWD/completions); autoload compinit; compinit -u -D";
  expect(await typeInto("zsh --no-rcs", setup)).toEqual(expected);
});

function completeLastWord(line: string): string {
  const script = "source completions/metamaster.fish; complete --do-complete $argv[1]";
  const args = ["--no-config", "--command", script, `metamaster ${line}`];
  const [word = ""] = execFileSync("fish", args, options)
    .toString()
    .split(/[\t\n]/);
  return word === "" ? line : `${line.replace(/\S+$/, word)} `;
}

test("fish does the same", () => {
  requireOnPath("fish");
  const lines = CASES.map(([typed]) => typed.split("\t").slice(0, -1));
  const completed = lines.map((parts) =>
    parts.reduce((all, part) => completeLastWord(all + part), ""),
  );
  expect(completed.map((line) => line.trim())).toEqual(expected);
});
