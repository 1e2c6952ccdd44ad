/** Each case runs on a direct connection and through the proxy, and must have the same outcome. */
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { connect, createServer, type Server, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { afterEach, describe, expect, test } from "@jest/globals";
import { SystemClock } from "../../../sidecar/src/base/system/system-clock.ts";
import { variants } from "../../tools/all-tests.ts";
import { freePort } from "../../tools/free-port.ts";
import { until } from "../../tools/wait.ts";
import { listening, PROGRAM, RunningProxy } from "./running-proxy.ts";

const HOST = "127.0.0.1";
const MIB = 1 << 20;
/** More than the kernel's buffers and the proxy hold for one client. */
const LARGE = Buffer.alloc(12 * MIB);
/** Their replies would fill the proxy's memory if each kept as much there as it may. */
const SLOW_CLIENTS = 80;

/** A client that counts what it receives, and records how its connection has ended. */
class Client {
  readonly socket: Socket;
  bytes = 0;
  ending: string | undefined;

  constructor(port: number) {
    this.socket = connect({ port, host: HOST, allowHalfOpen: true });
    this.socket.on("data", ({ length }) => (this.bytes += length));
    this.socket.on("end", () => (this.ending ??= "end"));
    this.socket.on("error", () => (this.ending ??= "reset"));
    sockets.push(this.socket);
  }

  /** Reads until it has so many bytes or the connection ends, and describes what it has got. */
  async read(bytes = Infinity): Promise<string> {
    this.socket.resume();
    const isOver = (): boolean => this.bytes >= bytes || this.ending !== undefined;
    await until("the client has its reply", isOver, { intervalMs: 10 });
    return `${this.bytes} bytes, ${this.ending ?? "open"}`;
  }

  ask(bytes: number): Promise<string> {
    this.socket.write("?");
    return this.read(bytes);
  }
}

interface Case {
  readonly name: string;
  /** What the master does with each connection. */
  readonly serve: (socket: Socket) => void;
  readonly run: (port: number) => Promise<string | string[]>;
  /** The outcome of every client. */
  readonly outcome: string;
}

const sockets: Socket[] = [];
let master: Server;
let proxy: RunningProxy | undefined;

afterEach(async () => {
  for (const socket of sockets.splice(0)) socket.resetAndDestroy();
  await proxy?.stop();
  proxy = undefined;
  master.close();
});

const echo = (socket: Socket): void => void socket.pipe(socket);
const answerLarge = (socket: Socket): void => void socket.on("data", () => socket.write(LARGE));

function startMaster(serve: Case["serve"]): Promise<number> {
  master = createServer({ allowHalfOpen: true }, (socket) => {
    socket.on("error", () => undefined);
    serve(socket);
  });
  return listening(master, HOST);
}

/** Starts a proxy in front of the master's port, and returns the proxy's port. */
async function startProxy(
  masterPort: number,
  more?: Parameters<typeof RunningProxy.start>[1],
): Promise<number> {
  const port = await freePort();
  const addresses = { listen: { host: HOST, port }, master: { host: HOST, port: masterPort } };
  proxy = await RunningProxy.start(addresses, more);
  return port;
}

/** Connects clients that each send a request, and then read nothing for `ms`. */
async function stalledClients(port: number, count: number, ms: number): Promise<Client[]> {
  const clients = Array.from({ length: count }, () => new Client(port));
  for (const { socket } of clients) socket.pause().write("?");
  await sleep(ms);
  return clients;
}

/** Returns the PID of the proxy program, or undefined on a direct connection. */
function programPid(): number | undefined {
  return readFileSync(`/proc/${process.pid}/task/${process.pid}/children`, "utf8")
    .match(/\d+/g)
    ?.map(Number)
    .find((pid) => readFileSync(`/proc/${pid}/cmdline`, "utf8").startsWith(PROGRAM));
}

const basicCases: Case[] = [
  {
    name: "5,000 clients stay connected",
    serve: echo,
    run: async (port) => {
      const clients: Client[] = [];
      while (clients.length < 5000) {
        const batch = Array.from({ length: 500 }, () => new Client(port));
        clients.push(...batch);
        await Promise.all(batch.map((client) => client.ask(1)));
      }
      return await Promise.all(clients.map((client) => client.ask(2)));
    },
    outcome: "2 bytes, open",
  },
  {
    name: "80 clients leave large replies unread for 3 s",
    serve: answerLarge,
    run: async (port) => {
      const clients = await stalledClients(port, SLOW_CLIENTS, 3000);
      return await Promise.all(clients.map((client) => client.read(LARGE.length)));
    },
    outcome: `${LARGE.length} bytes, open`,
  },
  {
    name: "the master speaks first",
    serve: (socket) => socket.write("hello"),
    run: (port) => new Client(port).read(5),
    outcome: "5 bytes, open",
  },
  {
    name: "the master closes right after a large reply, which the client reads late",
    serve: (socket) => socket.on("data", () => socket.end(LARGE)),
    run: async (port) => await (await stalledClients(port, 1, 200))[0]!.read(),
    outcome: `${LARGE.length} bytes, end`,
  },
  {
    name: "the client closes its side after a large request, which the master reads late",
    serve: (socket) => setTimeout(() => echo(socket), 200),
    run: (port) => {
      const client = new Client(port);
      client.socket.end(LARGE);
      return client.read();
    },
    outcome: `${LARGE.length} bytes, end`,
  },
  {
    name: "the master closes its side, and the client goes on sending",
    serve: (socket) => socket.end(),
    run: async (port) => {
      const accepted = once(master, "connection");
      const client = new Client(port);
      await client.read();
      client.socket.end(LARGE);
      const [socket] = (await accepted) as [Socket];
      await once(socket.resume(), "end");
      return `the master has ${socket.bytesRead} bytes`;
    },
    outcome: `the master has ${LARGE.length} bytes`,
  },
  {
    name: "the master resets the connection",
    serve: (socket) => socket.on("data", () => socket.resetAndDestroy()),
    run: (port) => new Client(port).ask(1),
    outcome: "0 bytes, reset",
  },
];

const slowCases: Case[] = [
  {
    name: "a client leaves a reply unread for 35 s",
    serve: answerLarge,
    run: async (port) => await (await stalledClients(port, 1, 35_000))[0]!.read(LARGE.length),
    outcome: `${LARGE.length} bytes, open`,
  },
  {
    name: "the proxy stalls for 4 s",
    serve: echo,
    run: async (port) => {
      const client = new Client(port);
      await client.ask(1);
      const pid = programPid();
      if (pid !== undefined) {
        process.kill(pid, "SIGSTOP");
        await sleep(4000);
        process.kill(pid, "SIGCONT");
      }
      return await client.ask(2);
    },
    outcome: "2 bytes, open",
  },
];

describe.each(variants(basicCases, slowCases))("$name", ({ serve, run, outcome }) => {
  test.each(["directly", "through the proxy"])(`%s, the outcome is: ${outcome}`, async (way) => {
    const masterPort = await startMaster(serve);
    const port = way === "directly" ? masterPort : await startProxy(masterPort);
    const outcomes = [await run(port)].flat();
    expect([...new Set(outcomes)]).toEqual([outcome]);
    expect(proxy?.problemCodes ?? []).toEqual([]);
  });
});

test("clients that read nothing neither fill the proxy's memory nor slow down another one", async () => {
  const port = await startProxy(await startMaster(answerLarge));
  await stalledClients(port, SLOW_CLIENTS, 0);
  for (let before = -1; proxy?.barriers !== before; await sleep(300)) before = proxy?.barriers ?? 0;

  const status = readFileSync(`/proc/${programPid()}/status`, "utf8");
  expect(Number(/VmHWM:\s+(\d+) kB/.exec(status)?.[1]) * 1024).toBeLessThan(80 * MIB);

  // With the smallest allowance, this reply would need a barrier for every 16 KiB.
  const before = proxy?.barriers ?? 0;
  expect(await new Client(port).ask(LARGE.length)).toBe(`${LARGE.length} bytes, open`);
  expect((proxy?.barriers ?? 0) - before).toBeLessThan(LARGE.length / (64 * 1024));
});

// An odd number of free descriptors would leave one client without its connection to the master.
test.each([20, 21])(
  "with only %i descriptors, clients wait for a free one, and the status says so meanwhile",
  async (limit) => {
    const directory = mkdtempSync(join(tmpdir(), "mm-proxy-"));
    const program = join(directory, "limited");
    writeFileSync(program, `#!/bin/sh\nulimit -n ${limit}\nexec ${PROGRAM} "$@"\n`, {
      mode: 0o755,
    });
    let skippedMs = 0;
    const clock = new (class extends SystemClock {
      override monotonicMs(): number {
        return super.monotonicMs() + skippedMs;
      }
    })();
    const port = await startProxy(await startMaster(echo), { program, clock });

    const clients = await stalledClients(port, limit, 0);
    await until("the status has a problem", () => proxy?.problemCodes.length !== 0);
    rmSync(directory, { recursive: true });
    const message = expect.stringMatching(/Too many open files.*ulimit -Hn/);
    expect(proxy?.problems.list()).toMatchObject([{ code: "ProxyExhausted", message }]);

    for (const { socket } of clients) socket.end();
    const outcomes = await Promise.all(clients.map((client) => client.read()));
    expect([...new Set(outcomes)]).toEqual(["1 bytes, end"]);
    skippedMs = 10_000;
    expect(proxy?.problemCodes).toEqual([]);
  },
);
