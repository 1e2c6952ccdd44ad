import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { copyFileSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { LibraryServer, type Answer } from "../../sidecar/src/runtime/durability/library-server.ts";
import { until } from "../tools/wait.ts";
import { silent } from "../../sidecar/src/base/testing/silent-logger.ts";

const native = resolve("dist/sidecar/app");

let directory: string;
let stop: AbortController;
let running: Promise<void>;
/** Processes that wait, and the answer of each. */
let questions: { readonly question: string; readonly answer: (answer: Answer) => void }[];
const children: ChildProcess[] = [];

async function serve(): Promise<void> {
  stop = new AbortController();
  const server = new LibraryServer(join(directory, "hold.sock"), {
    logger: silent,
    answer: (question) => new Promise((answer) => void questions.push({ question, answer })),
  });
  await server.listen();
  running = server.run(stop.signal);
}

beforeEach(async () => {
  directory = mkdtempSync(join(tmpdir(), "mm-hold-"));
  copyFileSync(join(native, "hold"), join(directory, "hold"));
  questions = [];
  await serve();
});

afterEach(async () => {
  for (const child of children.splice(0)) child.kill("SIGKILL");
  stop.abort();
  await running;
  rmSync(directory, { recursive: true });
});

/** `HOLD`: the program next to the socket. */
function start(command: readonly string[], preload: boolean) {
  const [file = "", ...args] = command.map((each) => each.replace("HOLD", join(directory, "hold")));
  const child = spawn(file, args, {
    env: {
      PATH: process.env["PATH"],
      ...(preload
        ? {
            METAMASTER_HOLD: join(directory, "hold.sock"),
            LD_PRELOAD: join(native, "sync-barrier.so"),
          }
        : {}),
    },
    stdio: ["ignore", "pipe", "inherit"],
  });
  children.push(child);
  let output = "";
  child.stdout.on("data", (bytes: Buffer) => (output += bytes.toString()));
  const ended = once(child, "close").then(([code]) => ({ code: code as number | null, output }));
  return { pid: String(child.pid), child, ended };
}

const asked = async (count: number): Promise<void> =>
  void (await until("the process asks", () => questions.length >= count));

test.each([
  ["a shell", ["sh", "-c", "echo started"], true],
  ["Node", [process.execPath, "-e", "console.log('started')"], true],
  ["a program that loads no library", ["HOLD", "master", "echo", "started"], false],
])("%s starts when it is allowed to", async (_what, command, preload) => {
  const { pid, ended } = start(command, preload);
  await asked(1);
  expect(questions[0]?.question).toBe(pid);
  // The sidecar is restarted, and the process asks the new one.
  stop.abort();
  await running;
  await serve();
  await asked(2);
  questions[1]?.answer("Continue");
  expect(await ended).toEqual({ code: 0, output: "started\n" });
});

test("what a started process runs doesn't ask again, so it can also clean up after the gate has closed", async () => {
  const { ended } = start(
    ["sh", "-c", "env | grep -c METAMASTER_HOLD=.; sh -c 'echo child'"],
    true,
  );
  await asked(1);
  questions[0]?.answer("Continue");
  expect(await ended).toEqual({ code: 0, output: "0\nchild\n" });
  expect(questions).toHaveLength(1);
});

test("a process that waits ends on SIGTERM", async () => {
  const { child, ended } = start(["sh", "-c", "echo started"], true);
  await asked(1);
  child.kill("SIGTERM");
  expect(await ended).toEqual({ code: null, output: "" });
});

test("a probe succeeds without the master, and runs its command later", async () => {
  const command = ["HOLD", "liveness", "sh", "-c", "echo asked; exit 3"];
  const held = start(command, false);
  await asked(1);
  expect(questions[0]?.question).toBe("liveness");
  questions[0]?.answer("ExitWithSuccess");
  expect(await held.ended).toEqual({ code: 0, output: "" });
  const serving = start(command, false);
  await asked(2);
  // On a busy machine, the command may be late, and `hold` asks again.
  await until("the probe ends", () => {
    questions.at(-1)?.answer("Continue");
    return serving.child.exitCode !== null;
  });
  expect(await serving.ended).toEqual({ code: 3, output: "asked\n" });
});

test("a late probe keeps running until the sidecar excuses it, and then leaves no process", async () => {
  const { ended } = start(["HOLD", "liveness", "sh", "-c", "sleep 600; exit 3"], false);
  for (const [index, answer] of (["Continue", "Continue", "ExitWithSuccess"] as const).entries()) {
    await asked(index + 1);
    expect(questions[index]?.question).toBe(index === 0 ? "liveness" : "liveness late");
    questions[index]?.answer(answer);
  }
  // A process that is left would keep the output open.
  expect(await ended).toEqual({ code: 0, output: "" });
});
