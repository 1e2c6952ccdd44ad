/** What each kind of connection sees when the proxy drains, and when it passes clients on. */
import { once } from "node:events";
import { connect, createServer, type Server, type Socket } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { afterEach, describe, expect, jest, test } from "@jest/globals";
import { freePort } from "../../tools/free-port.ts";
import { until } from "../../tools/wait.ts";
import { listening, RunningProxy } from "./running-proxy.ts";

jest.setTimeout(30_000);

const HOST = "127.0.0.1";
/** A younger connection is left to end by itself. */
const OLD_MS = 550;

const sockets: Socket[] = [];
const masters: Server[] = [];
const proxies: RunningProxy[] = [];

const failures: string[] = [];

function recordFailure(reason: string): void {
  failures.push(reason);
}

afterEach(async () => {
  failures.length = 0;
  for (const socket of sockets.splice(0)) socket.destroy();
  for (const proxy of proxies.splice(0)) await proxy.stop();
  for (const master of masters.splice(0)) master.close();
});

class Client {
  readonly socket: Socket;
  text = "";
  ending: "end" | "reset" | undefined;

  constructor(port: number) {
    this.socket = connect({ port, host: HOST, allowHalfOpen: true, noDelay: true });
    this.socket.on("data", (bytes) => (this.text += String(bytes)));
    this.socket.on("end", () => (this.ending ??= "end"));
    this.socket.on("error", () => (this.ending ??= "reset"));
    sockets.push(this.socket);
  }

  async ask(request: string): Promise<void> {
    this.socket.write(request);
    await once(this.socket, "data");
  }

  /** Waits for the end of the connection, and describes what the client has got. */
  async outcome(): Promise<string> {
    await until("the connection has ended", () => this.ending !== undefined, { intervalMs: 5 });
    return `${this.text}, ${this.ending}`;
  }
}

type Serve = (socket: Socket) => void;

/** Starts a master and its proxy. Unless `ignoresEnd`, the master closes when a client does. */
async function startMember(serve: Serve, ignoresEnd = false) {
  const master = createServer({ allowHalfOpen: ignoresEnd, noDelay: true }, (socket) => {
    sockets.push(socket.on("error", () => undefined));
    serve(socket);
  });
  masters.push(master);
  const address = { host: HOST, port: await freePort() };
  const config = { listen: address, master: { host: HOST, port: await listening(master, HOST) } };
  const running = await RunningProxy.start(config);
  proxies.push(running);
  return {
    running,
    proxy: running.proxy,
    target: { ips: [HOST], port: address.port },
    port: address.port,
  };
}

const echo: Serve = (socket) => socket.on("data", (bytes) => socket.write(bytes));

/** Returns a master that answers each request with these parts, `pauseMs` apart, and then closes. */
function inParts(parts: readonly string[], pauseMs: number): Serve {
  const reply = async (socket: Socket): Promise<void> => {
    for (const [index, part] of parts.entries()) {
      if (index > 0) await sleep(pauseMs, undefined, { ref: false });
      if (!socket.writable) return;
      socket.write(part);
    }
    socket.end();
  };
  return (socket) => socket.on("data", () => void reply(socket));
}

interface OpenCase {
  readonly name: string;
  readonly serve: Serve;
  readonly ignoresEnd?: boolean;
  /** Runs on an old connection. The drain begins when it resolves. */
  readonly before: (client: Client) => Promise<unknown>;
  readonly during?: (client: Client) => Promise<unknown>;
  readonly outcome: string | RegExp;
}

const openCases: OpenCase[] = [
  {
    name: "an idle connection",
    serve: echo,
    before: (client) => client.ask("a"),
    outcome: "a, end",
  },
  {
    name: "a transaction that is under way",
    serve: echo,
    before: (client) => client.ask("begin "),
    during: async (client) => {
      await sleep(10);
      await client.ask("commit");
    },
    outcome: "begin commit, end",
  },
  {
    name: "a request that takes a moment",
    serve: (socket) => socket.on("data", (bytes) => setTimeout(() => socket.write(bytes), 300)),
    before: async ({ socket }) => socket.write("slow"),
    outcome: "slow, end",
  },
  {
    name: "a request that never ends",
    serve: (socket) => socket.resume(),
    before: async ({ socket }) => socket.write("block"),
    outcome: ", reset",
  },
  {
    name: "a reply that ends with the stream, and pauses for a moment",
    serve: inParts(["first ", "last"], 400),
    ignoresEnd: true,
    before: (client) => client.ask("?"),
    outcome: /^first last, (end|reset)$/,
  },
  {
    name: "a reply that ends with the stream, and pauses past the deadline",
    serve: inParts(["first ", "last"], 60_000),
    ignoresEnd: true,
    before: (client) => client.ask("?"),
    outcome: "first , reset",
  },
  {
    name: "a slow stream, which its master gives up when the client closes",
    serve: inParts(
      Array.from({ length: 100 }, () => "x"),
      150,
    ),
    before: async (client) => {
      await client.ask("?");
      await once(client.socket, "data");
    },
    outcome: /^x+, reset$/,
  },
  {
    name: "a greeting without a request",
    serve: (socket) => socket.resume().write("hello"),
    before: async () => undefined,
    outcome: "hello, reset",
  },
];

describe.each(["the old master", "the new primary"])("an open connection to %s", (where) => {
  test.each(openCases)("$name gets: $outcome", async (each) => {
    const { serve, ignoresEnd, before, during, outcome } = each;
    const old = await startMember(serve, ignoresEnd);
    if (where === "the new primary") {
      await old.proxy.quiesce({ keepsPort: true });
      old.proxy.passTo((await startMember(serve, ignoresEnd)).target, recordFailure);
    }
    const client = new Client(old.port);
    await sleep(OLD_MS);
    await before(client);

    const drained = where === "the old master" ? old.proxy.quiesce() : old.proxy.endHandover(false);
    await during?.(client);
    expect(await client.outcome()).toMatch(outcome);
    await drained;
  });
});

test("a paused reply is reset if its master ends replies by closing, and gives this one up", async () => {
  const { proxy, port } = await startMember((socket) =>
    socket.on("data", (bytes) =>
      String(bytes) === "all" ? socket.end("whole") : socket.write("part"),
    ),
  );
  const earlier = new Client(port);
  await earlier.ask("all");
  expect(await earlier.outcome()).toBe("whole, end");

  const client = new Client(port);
  await client.ask("slow");
  await proxy.quiesce();
  expect(await client.outcome()).toBe("part, reset");
});

test("a client that never pauses gets the end of the stream with its last reply", async () => {
  let requests = 0;
  const { proxy, port } = await startMember((socket) =>
    socket.on("data", (bytes) => socket.write(bytes, () => requests++)),
  );
  const client = new Client(port);
  // Like a pool, it looks at the connection before it uses it again.
  let sent = 0;
  const ask = (): void => {
    if (client.ending === undefined) client.socket.write("x", () => sent++);
  };
  client.socket.on("data", () => setTimeout(ask, 2));
  ask();
  await sleep(OLD_MS);

  await proxy.quiesce();
  expect(await client.outcome()).toBe(`${"x".repeat(requests)}, end`);
  expect(sent).toBe(requests);
});

function answerAtEnd(socket: Socket): void {
  socket.resume().on("end", () => socket.end(`${socket.bytesRead} bytes`));
}

describe("a new connection", () => {
  test.each([
    ["sends a request", echo, (socket: Socket) => socket.write("a"), "a"],
    ["waits for a greeting", (socket: Socket) => socket.write("hello"), () => undefined, "hello"],
    [
      "closes its side after a request",
      answerAtEnd,
      (socket: Socket) => socket.end("ab"),
      "2 bytes",
    ],
  ])("that %s waits, and is passed to the new primary's proxy", async (_, serve, act, reply) => {
    const old = await startMember((socket) => socket.write("the old master"));
    await old.proxy.quiesce({ keepsPort: true });
    const client = new Client(old.port);
    act(client.socket);
    await sleep(400);
    expect([client.text, client.ending]).toEqual(["", undefined]);

    const next = await startMember(serve, true);
    old.proxy.passTo(next.target, recordFailure);
    await until("the client has a reply", () => client.text !== "", { intervalMs: 5 });
    expect(client.text).toBe(reply);
    expect([old.running.barriers, next.running.barriers > 0]).toEqual([0, true]);
  });

  test.each(["end", "resetAndDestroy"] as const)(
    "whose client has given up with %s never reaches a master",
    async (how) => {
      const old = await startMember(echo);
      await old.proxy.quiesce({ keepsPort: true });
      const impatient = new Client(old.port);
      impatient.socket.write("outdated ");
      await sleep(400);
      impatient.socket[how]();
      await sleep(20);
      const patient = new Client(old.port);

      let requests = "";
      const next = await startMember((socket) => {
        socket.on("data", (bytes) => socket.write((requests += String(bytes))));
      });
      old.proxy.passTo(next.target, recordFailure);
      await patient.ask("current");
      await until("the client is disconnected", () => impatient.socket.destroyed);
      expect(requests).toBe("current");
    },
  );

  test("gets the next address of the new primary if one fails, and is reset if all do", async () => {
    const old = await startMember(echo);
    await old.proxy.quiesce({ keepsPort: true });
    const next = await startMember(echo);
    old.proxy.passTo({ ips: ["127.0.0.2", HOST], port: next.port }, recordFailure);
    await new Client(old.port).ask("a");
    expect(failures).toEqual([]);

    await next.running.stop();
    expect(await new Client(old.port).outcome()).toBe(", reset");
    await until("the failure is reported", () => failures.length > 0);
    expect(failures).toEqual(["Connection refused"]);
  });

  test("is reset if the handover ends without a primary, and later ones are refused", async () => {
    const old = await startMember(echo);
    await old.proxy.quiesce({ keepsPort: true });
    const client = new Client(old.port);
    await once(client.socket, "connect");
    await old.proxy.endHandover(true);
    expect(await client.outcome()).toBe(", reset");
    await expect(once(new Client(old.port).socket, "connect")).rejects.toMatchObject({
      code: "ECONNREFUSED",
    });
  });
});
