import { X509Certificate } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { connect, createServer, type AddressInfo, type Server, type Socket } from "node:net";
import { setImmediate } from "node:timers/promises";
import tls from "node:tls";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { MetaMasterError } from "../../sidecar/src/base/errors.ts";
import { SystemClock } from "../../sidecar/src/base/system/system-clock.ts";
import { silent } from "../../sidecar/src/base/testing/silent-logger.ts";
import { selfSigned } from "../../sidecar/src/base/self-signed.ts";
import { RoleBoard } from "../../sidecar/src/member/role-board.ts";
import type { CachedBarrier } from "../../sidecar/src/member/cached-barrier.ts";
import { ReplyProxy } from "../../sidecar/src/runtime/durability/reply-proxy.ts";
import { ownListeners } from "./proxy/running-proxy.ts";
import { freePort } from "../tools/free-port.ts";
import { until as untilTrue } from "../tools/wait.ts";
import { testProblems } from "../../sidecar/src/base/testing/test-problems.ts";
import type { Problems } from "../../sidecar/src/base/problems.ts";

/** Other tests don't use it, so the master's port stays free while it is closed. */
const MASTER_HOST = "127.0.0.77";

interface Barrier {
  /** What the master had answered when the barrier was requested. */
  readonly sent: number;
  readonly resolve: () => void;
  readonly reject: (error: Error) => void;
}

async function listening(server: Server, host: string): Promise<number> {
  server.listen(0, host);
  await once(server, "listening");
  return (server.address() as AddressInfo).port;
}

function hex(value: number): string {
  return value.toString(16).toUpperCase().padStart(4, "0");
}

/** After a timeout, the error shows the condition. */
async function until(isDone: () => boolean): Promise<void> {
  await untilTrue(String(isDone), isDone, { intervalMs: 2 });
}

/** The tests of the proxy, for each build of `hold-replies`. `program` returns its path. */
export function proxyTests(program: () => string): void {
  const clock = new SystemClock();
  const stop = new AbortController();
  let roles: RoleBoard;
  let master: Server;
  let proxy: ReplyProxy;
  let problems: Problems;
  let port: number;
  let masterPort: number;
  let barriers: Barrier[];
  /** Called for every request; the default master answers in upper case. */
  let answer: (request: string, socket: Socket) => void;
  let sent: number;
  let servesStandby: boolean;
  const sockets: Socket[] = [];

  beforeEach(async () => {
    barriers = [];
    sent = 0;
    servesStandby = false;
    answer = (request, socket) => {
      sent += request.length;
      socket.write(request.toUpperCase());
    };
    master = createServer({ allowHalfOpen: true }, (socket) => {
      sockets.push(socket);
      socket.on("error", () => undefined);
      socket.on("data", (bytes) => answer(bytes.toString(), socket));
      socket.on("end", () => socket.end());
    });
    port = await freePort();
    masterPort = await listening(master, MASTER_HOST);
    roles = new RoleBoard(clock);
    problems = testProblems();
    proxy = new ReplyProxy(
      { listen: { host: "127.0.0.1", port }, master: { host: MASTER_HOST, port: masterPort } },
      {
        clock,
        logger: silent,
        problems,
        program: program(),
        listeners: ownListeners({ master: { host: MASTER_HOST, port: masterPort } }),
        get servesStandby() {
          return servesStandby;
        },
        barrier: (_signal, resolvers) => {
          const unknown: CachedBarrier = { files: [], leadershipMs: 0 };
          const reject = (error: unknown): void => resolvers.reject(error);
          barriers.push({ sent, resolve: () => resolvers.resolve(unknown), reject });
        },
      },
    );
    void proxy.run(roles, stop.signal);
    roles.enter("Primary", "serving", { epoch: 1, writable: true });
  });

  afterEach(() => {
    roles.enter("Fencing", "the test is over");
    for (const socket of sockets.splice(0)) socket.destroy();
    master.close();
  });

  /**
   * The kernel resets the clients of a killed program before it closes the listening socket. In
   * between, a new client can still connect, and is then reset too.
   */
  function untilProgramEnded(): Promise<void> {
    return until(() => !proxy.isListening);
  }

  /** A client, with everything that it has received. */
  async function client(): Promise<{
    socket: Socket;
    received: () => string;
    closed: () => boolean;
  }> {
    for (;;) {
      const socket = connect({ port, host: "127.0.0.1" });
      sockets.push(socket);
      let text = "";
      let closed = false;
      socket.on("data", (bytes) => (text += bytes.toString()));
      socket.on("close", () => (closed = true));
      const connected = await new Promise((resolve) => {
        socket.once("connect", () => resolve(true));
        socket.once("error", () => resolve(false));
      });
      if (connected === true) return { socket, received: () => text, closed: () => closed };
      await clock.sleep(2);
    }
  }

  test("a reply waits for a barrier that was requested after the master had sent it", async () => {
    const { socket, received } = await client();
    socket.write("one");
    await until(() => barriers.length === 1);
    expect([barriers[0]?.sent, proxy.hasReplied]).toEqual([3, false]);
    socket.write("two");
    await until(() => barriers.length === 2);
    barriers[0]?.resolve();
    await until(() => received() === "ONE");
    await clock.sleep(20);
    expect([received(), proxy.hasReplied]).toEqual(["ONE", true]);
    barriers[1]?.resolve();
    await until(() => received() === "ONETWO");
  });

  test.each([
    ["Promoting", false],
    ["Primary", true],
  ] as const)(
    "a hot standby's clients need no barrier, and are reset when it is %s",
    async (...row) => {
      const [role, writable] = row;
      servesStandby = true;
      // A program that has not begun to listen looks like one that has ended.
      await until(() => proxy.isListening);
      roles.enter("Standby", "following");
      await untilProgramEnded();
      const reader = await client();
      reader.socket.write("read");
      await until(() => reader.received() === "READ");
      expect([barriers, proxy.isListening]).toEqual([[], false]);

      // This request reaches the master after the change, so it could be a write.
      answer = (request, socket) => {
        roles.enter(role, "taking over", { epoch: 2, writable });
        socket.write(request.toUpperCase());
      };
      reader.socket.write("write");
      await until(reader.closed);
      expect(reader.received()).toBe("READ");

      roles.enter("Primary", "serving", { epoch: 2, writable: true });
      await until(() => proxy.isListening);
      const writer = await client();
      answer = (request, socket) => socket.write(request.toUpperCase());
      writer.socket.write("write");
      await until(() => barriers.length === 1);
      expect(writer.received()).toBe("");
    },
  );

  test("the pieces of a long reply share slow barriers", async () => {
    const pieces = 300;
    answer = (_, socket) => {
      void (async () => {
        for (let piece = 0; piece < pieces; piece++) {
          socket.write("x".repeat(1000));
          sent += 1000;
          await clock.sleep(1);
        }
      })();
    };
    const { socket, received } = await client();
    const startMs = clock.monotonicMs();
    socket.write("scan");
    let durable = 0;
    for (let next = 0; received().length < pieces * 1000;) {
      for (; next < barriers.length; next++) {
        durable = Math.max(durable, barriers[next]?.sent ?? 0);
        barriers[next]?.resolve();
      }
      await clock.sleep(20);
      expect(received().length).toBeLessThanOrEqual(durable);
    }
    expect(barriers.length).toBeLessThan(10 + (clock.monotonicMs() - startMs) / 8);
  });

  test("the rest of a reply asks for its barrier at once if no other one is open", async () => {
    const requests = new Map<string, Socket>();
    answer = (request, socket) => requests.set(request, socket);
    const reader = await client();
    const other = await client();
    reader.socket.write("scan");
    await until(() => requests.has("scan"));
    requests.get("scan")?.write("first");
    await until(() => barriers.length === 1);
    barriers[0]?.resolve();
    await until(() => reader.received() === "first");

    requests.get("scan")?.write("rest");
    // The proxy forwards the second request only after the turn in which it has read the rest.
    for (const request of ["one", "two"]) {
      other.socket.write(request);
      while (!requests.has(request)) await setImmediate();
    }
    expect([barriers.length, reader.received()]).toEqual([2, "first"]);
  });

  test("a reply is held while barriers fail, and delivered after the next one", async () => {
    const { socket, received } = await client();
    socket.write("one");
    await until(() => barriers.length === 1);
    barriers[0]?.reject(new MetaMasterError("BarrierFailed", "the bucket is away"));
    await until(() => barriers.length === 2);
    expect(received()).toBe("");
    barriers[1]?.resolve();
    await until(() => received() === "ONE");
  });

  test("what was held when leadership is lost is never delivered", async () => {
    const { socket, received, closed } = await client();
    const failed = once(socket, "error");
    socket.write("one");
    await until(() => barriers.length === 1);
    roles.enter("Fencing", "another member claimed");
    barriers[0]?.resolve();
    await until(closed);
    // Not a mere end: that could be taken for an empty reply.
    expect((await failed)[0]).toMatchObject({ code: "ECONNRESET" });
    expect(received()).toBe("");
    await untilProgramEnded();
    const refused = connect({ port, host: "127.0.0.1" });
    await expect(once(refused, "connect")).rejects.toMatchObject({ code: "ECONNREFUSED" });
    roles.enter("Primary", "serving", { epoch: 3, writable: true });
    expect((await client()).closed()).toBe(false);
  });

  test("in a planned stop, a held reply still arrives, and new clients wait for the next master", async () => {
    const first = await client();
    const unused = await client();
    first.socket.write("one");
    await until(() => barriers.length === 1);
    const quiet = proxy.quiesce({ keepsPort: true });
    await durableUntil(first.closed);
    await quiet;
    expect(first.received()).toBe("ONE");

    unused.socket.write("two");
    const late = await client();
    late.socket.write("three");
    // A master that waits for its clients can end.
    await new Promise<void>((resolve) => master.close(() => resolve()));
    roles.enter("Fencing", "the master has ended");
    roles.enter("Promoting", "starting", { epoch: 2, writable: true });
    await clock.sleep(100);
    expect([sent, unused.closed(), late.closed()]).toEqual([3, false, false]);

    barriers = [];
    master.listen(masterPort, MASTER_HOST);
    await until(() => sent === 11 && barriers.length > 0);
    expect(unused.received() + late.received()).toBe("");
    await durableUntil(() => unused.received() === "TWO" && late.received() === "THREE");
  });

  test("a planned stop disconnects all clients, however long the master takes to end", async () => {
    const idle = await client();
    const waiting = await client();
    waiting.socket.write("one");
    await until(() => barriers.length === 1);
    await proxy.quiesce();
    await until(() => idle.closed() && waiting.closed());
    expect(waiting.received()).toBe("");
    await untilProgramEnded();
    const refused = connect({ port, host: "127.0.0.1" });
    await expect(once(refused, "connect")).rejects.toMatchObject({ code: "ECONNREFUSED" });
    expect(problems.list()).toEqual([]);
  });

  test("a long pause resets the clients, and closes the port until the master continues", async () => {
    const first = await client();
    proxy.turnClientsAway(true);
    await until(() => first.closed());
    await untilProgramEnded();
    const refused = connect({ port, host: "127.0.0.1" });
    await expect(once(refused, "connect")).rejects.toMatchObject({ code: "ECONNREFUSED" });

    proxy.turnClientsAway(false);
    (await client()).socket.write("one");
    await until(() => sent === 3);
    expect(problems.list()).toEqual([]);
  });

  test("a request during a planned stop gets a reset instead of an empty reply", async () => {
    const { socket, received } = await client();
    const end = once(socket, "end").then(
      () => "an empty reply",
      (error: unknown) => error,
    );
    socket.write("get");
    await durableUntil(() => received() === "GET");
    // The request arrives when the master already knows that the connection ends.
    const connection = sockets.find(({ localAddress }) => localAddress === MASTER_HOST)!;
    connection.removeAllListeners("end");
    connection.on("end", () => socket.write("list", () => connection.end()));
    const quiet = proxy.quiesce();
    await durableUntil(() => socket.destroyed);
    await quiet;
    expect(await end).toMatchObject({ code: "ECONNRESET" });
  });

  test("the master sees that a client was reset in the middle of a request", async () => {
    const { socket } = await client();
    socket.write("half of a");
    await until(() => sent > 0);
    const connection = sockets.find(({ localAddress }) => localAddress === MASTER_HOST);
    const reset = once(connection ?? socket, "error");
    socket.resetAndDestroy();
    expect((await reset)[0]).toMatchObject({ code: "ECONNRESET" });
  });

  test("a client gets a reset if the master sent one after a part of its reply", async () => {
    const { socket, received } = await client();
    let end: unknown;
    socket.once("end", () => (end ??= "an end"));
    socket.once("error", (error) => (end ??= error));
    answer = (_, connection) => {
      connection.write("half of");
      setTimeout(() => connection.resetAndDestroy(), 20);
    };
    // A write can be the first to notice the reset.
    await until(() => {
      socket.write("more");
      for (const barrier of barriers) barrier.resolve();
      return end !== undefined;
    });
    expect(end).toMatchObject({ code: "ECONNRESET" });
    expect(received()).toMatch(/^(half of)*$/);
  });

  test("a client that closes its side still gets its reply, and then the end", async () => {
    const { socket, received } = await client();
    socket.end("last");
    const ended = once(socket, "end");
    await until(() => barriers.length === 2);
    for (const barrier of barriers) barrier.resolve();
    await ended;
    expect(received()).toBe("LAST");
  });

  test("idle connections have a TCP keepalive, so that one to a lost machine ends", async () => {
    const { socket } = await client();
    const ends = `:${hex(port)} 0100007F:${hex(socket.localPort ?? 0)} `;
    // The kernel shows the timer of a keepalive as 02 (proc(5), /proc/net/tcp).
    await until(() =>
      readFileSync("/proc/net/tcp", "latin1")
        .split("\n")
        .some((line) => line.includes(ends) && / 02:[0-9A-F]{8} /.test(line)),
    );
  });

  test("a master that sends without end stops at the limit while nothing is durable", async () => {
    const chunk = "x".repeat(64 * 1024);
    let written = 0;
    answer = (_, socket) => {
      const more = (): void => {
        while (socket.writable && socket.write(chunk)) written += chunk.length;
        socket.once("drain", more);
      };
      more();
    };
    const { socket } = await client();
    socket.write("go");
    let before = -1;
    while (written !== before) {
      before = written;
      await clock.sleep(100);
    }
    // The limit, and what the kernel keeps for two sockets.
    expect(written).toBeLessThan(16 * 1024 * 1024);
  });

  /** Lets all barriers succeed until `isDone`. */
  async function durableUntil(isDone: () => boolean): Promise<void> {
    await until(() => {
      for (const { resolve } of barriers.splice(0)) resolve();
      return isDone();
    });
  }

  test("a client that reads nothing doesn't hold others back", async () => {
    let flooded: Socket | undefined;
    answer = (request, socket) => {
      if (request === "scan") flooded = socket;
      socket.write(request === "scan" ? Buffer.alloc(64 << 20) : "x");
    };
    const slow = await client();
    const other = await client();
    slow.socket.pause().write("scan");
    for (let replies = 1; replies <= 100; replies++) {
      other.socket.write("get");
      await durableUntil(() => other.received().length === replies);
    }
    expect(flooded?.writableLength).toBeGreaterThan(0);
  });

  test("TLS passes through, and its replies wait, too", async () => {
    const { cert, key } = await selfSigned();
    const secure = tls.createServer({ cert, key }, (socket) => {
      socket.on("error", () => undefined).pipe(socket);
    });
    master.removeAllListeners("connection");
    master.on("connection", (socket) => secure.emit("connection", socket));
    await until(() => proxy.isListening);
    const socket = tls.connect({ port, host: "127.0.0.1", rejectUnauthorized: false });
    sockets.push(socket);
    let text = "";
    socket.on("data", (bytes: Buffer) => (text += bytes.toString())).write("one");
    await durableUntil(() => text === "one");
    expect(socket.getPeerCertificate().raw).toEqual(new X509Certificate(cert).raw);
    socket.write("two");
    await until(() => barriers.length > 0);
    await clock.sleep(20);
    expect(text).toBe("one");
    await durableUntil(() => text === "onetwo");
  });

  /** Another process uses the proxy's port when the member becomes primary again. */
  async function promotedWithoutPort(): Promise<Server> {
    await until(() => proxy.isListening);
    roles.enter("Fencing", "a switchover");
    await until(() => !proxy.isListening);
    const other = createServer().listen(port, "127.0.0.1");
    await once(other, "listening");
    roles.enter("Primary", "serving", { epoch: 2, writable: true });
    await until(() => problems.list().length > 0);
    return other;
  }

  test("the status shows that clients can't connect, until the address is free", async () => {
    const other = await promotedWithoutPort();
    const message = expect.stringContaining(
      `Clients can't reach the master: 127.0.0.1:${port} is in use by another process. Set`,
    );
    expect(problems.list()).toMatchObject([{ source: "Proxy", code: "AddressInUse", message }]);
    other.close();
    await until(() => proxy.isListening);
    expect(problems.list()).toEqual([]);
  });

  test("the status shows that the master refuses connections, until it listens again", async () => {
    await new Promise((resolve) => master.close(resolve));
    await until(() => proxy.isListening);
    sockets.push(connect({ port, host: "127.0.0.1" }).on("error", () => undefined));
    await until(() => problems.list().length > 0);
    const message = expect.stringMatching(
      new RegExp(
        `^Clients can't reach the master at ${MASTER_HOST}:${masterPort} .*refused.*proxy\\[0\\]\\.master`,
        "i",
      ),
    );
    expect(problems.list()).toMatchObject([
      { source: "Proxy", code: "MasterUnreachable", message },
    ]);
    // The error ends without another client.
    master.listen(masterPort, MASTER_HOST);
    await until(() => problems.list().length === 0);
  });

  test("a proxy that could not listen before a planned stop doesn't begin during it", async () => {
    const other = await promotedWithoutPort();
    await proxy.quiesce();
    other.close();
    await clock.sleep(1200);
    expect(proxy.isListening).toBe(false);
    roles.enter("Fencing", "the master has ended");
    roles.enter("Primary", "serving", { epoch: 3, writable: true });
    await until(() => proxy.isListening);
  });

  test("an address that is in use is found before the member starts", async () => {
    await client();
    await expect(proxy.checkAddress()).rejects.toMatchObject({
      code: "AddressInUse",
      hint: expect.stringContaining("proxy[0].listen"),
    });
  });
}
