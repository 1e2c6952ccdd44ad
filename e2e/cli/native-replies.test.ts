import { once } from "node:events";
import { appendFileSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { connect, createServer, type AddressInfo, type Server, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import { SystemClock } from "../../sidecar/src/base/system/system-clock.ts";
import { silent } from "../../sidecar/src/base/testing/silent-logger.ts";
import {
  checkReplyProgram,
  NativeReplies,
} from "../../sidecar/src/runtime/durability/native-replies.ts";
import type { CachedBarrier } from "../../sidecar/src/member/cached-barrier.ts";
import { proxyTests } from "./proxy-tests.ts";
import { ownListeners } from "./proxy/running-proxy.ts";

const PROGRAM = resolve("dist/sidecar/app/hold-replies");
/** Longer than the steps in which the kernel counts the time of a change. */
const TICK_MS = 20;

describe("a proxy with the native program", () => {
  proxyTests(() => PROGRAM);
});

async function listening(server: Server): Promise<number> {
  server.listen(0, "127.0.0.1");
  await once(server, "listening");
  return (server.address() as AddressInfo).port;
}

test("a program that this machine can't execute is reported with a remedy", () => {
  checkReplyProgram(PROGRAM);
  expect(() => checkReplyProgram(`${PROGRAM}.missing`)).toThrow(
    expect.objectContaining({
      code: "NativeCodeMissing",
      message: expect.stringMatching(/OnReply.*hold-replies\.missing.*ENOENT/),
      hint: expect.stringContaining("Install gcc"),
    }),
  );
});

/** The real clock, whose sleeps a test can shorten. */
class HastyClock extends SystemClock {
  speed = 1;

  override sleep(ms: number, signal?: AbortSignal): Promise<void> {
    return super.sleep(ms / this.speed, signal);
  }
}

function isProgram(pid: string): boolean {
  return readFileSync(`/proc/${pid}/cmdline`, "utf8").startsWith(PROGRAM);
}

/** The one that this process has started. */
function programPid(): number {
  const children = readFileSync(`/proc/${process.pid}/task/${process.pid}/children`, "utf8");
  return Number(children.trim().split(" ").find(isProgram));
}

describe("the program compares the master's files", () => {
  /** The questions that the program asks, and what it is told about the master's files. */
  let questions: number;
  let cachedBarrier: CachedBarrier;
  let directory: string;
  let wal: string;
  let master: Server;
  let clock: HastyClock;
  let holder: NativeReplies;
  let stop: AbortController;
  let serving: Promise<unknown>;
  let client: Socket;
  /** Called before the master answers. */
  let work: () => void;

  beforeEach(async () => {
    questions = 0;
    work = () => undefined;
    directory = mkdtempSync(join(tmpdir(), "mm-replies-"));
    wal = join(directory, "000004.log");
    writeFileSync(wal, "old rows");
    cachedBarrier = {
      files: [
        { path: directory, onlyGrows: false },
        { path: wal, onlyGrows: false },
      ],
      leadershipMs: 60_000,
    };
    master = createServer((socket) => {
      socket.on("error", () => undefined);
      socket.on("data", (bytes) => {
        work();
        socket.write(bytes);
      });
    });
    stop = new AbortController();
    clock = new HastyClock();
    const address = { host: "localhost", port: await listening(master) };
    const listeners = ownListeners({ master: address });
    holder = new NativeReplies(PROGRAM, {
      clock,
      logger: silent,
      master: address,
      onFailure: () => undefined,
      onStall: () => undefined,
      findProof: async () => [...(await listeners.check()).proofs.values()][0],
      whenDurable: (_signal, onDurable) => {
        questions++;
        onDurable(cachedBarrier);
      },
    });
    const port = Promise.withResolvers<number>();
    const listen = async (): Promise<Server> => {
      const clients = createServer();
      port.resolve(await listening(clients));
      return clients;
    };
    serving = holder.serve(listen, stop.signal).catch((error: unknown) => error);
    client = connect(await port.promise, "127.0.0.1");
    client.on("error", () => undefined);
    await sleep(TICK_MS);
    // The first answer names the files, the second one covers them.
    await ask();
    await ask();
    expect(questions).toBe(2);
  });

  afterEach(async () => {
    stop.abort();
    client.destroy();
    master.close();
    await serving;
    await holder.close({ patienceMs: 0, deadlineMs: 0 });
    rmSync(directory, { recursive: true });
  });

  async function ask(): Promise<void> {
    client.write("?");
    await once(client, "data");
  }

  test("a reply needs no barrier while the master has written nothing", async () => {
    for (let request = 0; request < 20; request++) await ask();
    expect(questions).toBe(2);
  });

  test.each([
    ["appends to a file", () => appendFileSync(wal, "new row")],
    ["changes a file in place", () => writeFileSync(wal, "new rows", { flag: "r+" })],
    ["creates a file", () => writeFileSync(join(directory, "000005.log"), "")],
    [
      "replaces a file",
      () => {
        rmSync(wal);
        writeFileSync(wal, "old rows");
      },
    ],
  ])("the next reply waits for a barrier if the master %s", async (_, change) => {
    work = change;
    await ask();
    expect(questions).toBe(3);
  });

  test("a write's own barrier covers the reads after it, if its file only grows", async () => {
    const files = cachedBarrier.files.map(({ path }) => ({ path, onlyGrows: path === wal }));
    cachedBarrier = { ...cachedBarrier, files };
    // The list is new.
    appendFileSync(wal, "new row");
    await ask();
    work = () => appendFileSync(wal, "new row");
    await ask();
    expect(questions).toBe(4);
    work = () => undefined;
    await ask();
    expect(questions).toBe(4);
  });

  test("a reply needs a barrier once this member may have lost its leadership", async () => {
    cachedBarrier = { ...cachedBarrier, leadershipMs: 1000 };
    appendFileSync(wal, "new row");
    await sleep(TICK_MS);
    await ask();
    await ask();
    expect(questions).toBe(3);
    await sleep(1010);
    await ask();
    expect(questions).toBe(4);
  });

  test("no file is watched if it isn't certain that it shows all changes", async () => {
    cachedBarrier = { files: [], leadershipMs: 60_000 };
    appendFileSync(wal, "new row");
    await ask();
    await sleep(TICK_MS);
    await ask();
    await ask();
    expect(questions).toBe(5);
  });

  test("a signal to the whole process group doesn't end the program before the sidecar", async () => {
    for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) process.kill(programPid(), signal);
    await ask();
  });

  test("a planned stop waits until the program passes no more requests on", async () => {
    let requests = 0;
    work = () => void requests++;
    const pid = programPid();
    process.kill(pid, "SIGSTOP");
    client.write("?");
    const stopped = holder.drain({ patienceMs: 0, deadlineMs: 0 });
    expect(await Promise.race([stopped, sleep(200, "waits")])).toBe("waits");
    process.kill(pid, "SIGCONT");
    await stopped;
    const before = requests;
    client.write("?");
    await sleep(50);
    expect(requests).toBe(before);
  });

  test("a planned stop kills a program that doesn't answer", async () => {
    const reset = once(client, "error");
    process.kill(programPid(), "SIGSTOP");
    await holder.drain({ patienceMs: 0, deadlineMs: 0 });
    expect((await reset)[0]).toMatchObject({ code: "ECONNRESET" });
  });

  test("a program that hangs is killed, one that has nothing to do is not", async () => {
    clock.speed = 10;
    await sleep(2000);
    await ask();
    const reset = once(client, "error");
    process.kill(programPid(), "SIGSTOP");
    expect((await reset)[0]).toMatchObject({ code: "ECONNRESET" });
    expect(String(await serving)).toMatch(/hold-replies has ended with SIGKILL/);
  });

  test("if the program is killed, its clients get a reset, and the sidecar learns of it", async () => {
    const reset = once(client, "error");
    process.kill(programPid(), "SIGKILL");
    expect((await reset)[0]).toMatchObject({ code: "ECONNRESET" });
    expect(String(await serving)).toMatch(/hold-replies has ended with SIGKILL/);
  });
});
