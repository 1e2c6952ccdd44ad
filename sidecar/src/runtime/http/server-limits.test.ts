import { once } from "node:events";
import { connect, type Socket } from "node:net";
import { networkInterfaces } from "node:os";
import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import { TestServer } from "./testing/test-server.ts";

let server: TestServer;

beforeEach(async () => {
  server = new TestServer();
  await server.open();
});

afterEach(() => server.close());

describe("rejects", () => {
  test.each([
    ["an unknown path", "/v2/role", { method: "GET" }, 404, "HttpNotFound"],
    ["a property of every object as path", "/constructor", { method: "GET" }, 404, "HttpNotFound"],
    ["the wrong method", "/v1/barrier", { method: "GET" }, 405, "HttpRequestInvalid"],
    [
      "a POST from a web page",
      "/v1/barrier",
      { headers: { origin: "http://127.0.0.1" } },
      403,
      "HttpForbidden",
    ],
    [
      "DNS rebinding",
      "/v1/switchover",
      { headers: { host: "evil.example:80" } },
      403,
      "HttpForbidden",
    ],
    [
      "DNS rebinding to read",
      "/v1/status",
      { method: "GET", headers: { host: "evil.example" } },
      403,
      "HttpForbidden",
    ],
    [
      "a host name that starts like a loopback address",
      "/v1/barrier",
      { headers: { host: "127.0.0.1.evil.example" } },
      403,
      "HttpForbidden",
    ],
    ["invalid JSON", "/v1/switchover", { body: "{" }, 400, "HttpRequestInvalid"],
    ["JSON that is not an object", "/v1/resume", { body: "[1]" }, 400, "HttpRequestInvalid"],
    ["a wrong type", "/v1/switchover", { body: '{"to":5}' }, 400, "HttpRequestInvalid"],
    ["an undo without its epoch", "/v1/restore", { body: '{"slot":5}' }, 400, "HttpRequestInvalid"],
    [
      "a negative slot",
      "/v1/restore",
      { body: '{"slot":-1,"epoch":1}' },
      400,
      "HttpRequestInvalid",
    ],
    ["a misspelt key", "/v1/switchover", { body: '{"too":"beta"}' }, 400, "HttpRequestInvalid"],
    [
      "an extra key",
      "/v1/resume",
      { body: '{"reason":"LogGap","for":1}' },
      400,
      "HttpRequestInvalid",
    ],
    ["a misspelt parameter", "/v1/switchover?timeoutSecond=5", {}, 400, "HttpRequestInvalid"],
    ["a parameter of another call", "/v1/barrier?waitSeconds=5", {}, 400, "HttpRequestInvalid"],
    [
      "a misspelt parameter of a long poll",
      "/v1/role?versoin=5",
      { method: "GET" },
      400,
      "HttpRequestInvalid",
    ],
    ["a huge body", "/v1/switchover", { body: "x".repeat(20_000) }, 413, "HttpBodyTooLarge"],
  ] as const)("%s", async (_what, path, options, status, code) => {
    expect(await server.raw(path, options)).toMatchObject({ status, body: { code } });
    expect(server.member.asked).toEqual([]);
  });

  test("accepts localhost and [::1] as this machine", async () => {
    for (const host of ["localhost", "LOCALHOST:99", "[::1]:8401", "127.1.2.3"]) {
      expect(await server.raw("/v1/barrier", { headers: { host } })).toMatchObject({ status: 200 });
    }
  });

  test("large headers, and other callers do not notice", async () => {
    const { port } = new URL(server.url);
    const status = await new Promise<string>((resolve, reject) => {
      const socket = connect(Number(port), "127.0.0.1", () =>
        socket.write(
          `GET /v1/role HTTP/1.1\r\nHost: localhost\r\nX: ${"x".repeat(20_000)}\r\n\r\n`,
        ),
      );
      socket.once("data", (chunk) => {
        resolve(chunk.toString().split("\r\n")[0] ?? "");
        socket.destroy();
      });
      socket.once("error", reject);
    });
    expect(status).toContain("431");
    expect((await server.call("/healthz")).status).toBe(200);
  });
});

/** Sends a request again after each answer, until the connection ends or has had 300 KB. */
async function repeated(request: string): Promise<string> {
  const socket = connect(Number(new URL(server.url).port), "127.0.0.1");
  socket.write(request);
  let answers = "";
  for await (const bytes of socket) {
    answers += String(bytes);
    if (/connection: close/i.test(String(bytes)) || answers.length > 300_000) break;
    socket.write(request);
  }
  return answers;
}

test.each([
  ["GET /livez HTTP/1.1", 403, true],
  ["GET /livez HTTP/1.1\r\nHost: localhost\r\nExpect: more", 417, true],
  ["POST /v1/barrier HTTP/1.1\r\nHost: stranger", 403, true],
  ["POST /v1/barrier HTTP/1.1\r\nHost: localhost", 200, false],
])(
  "%j gets %d, and its connection ends after many answers: %s",
  async (head, status, ends) => {
    const answers = await repeated(`${head}\r\n\r\n`);
    expect(answers.slice(0, 12)).toBe(`HTTP/1.1 ${status}`);
    expect(/connection: close/i.test(answers)).toBe(ends);
  },
  60_000,
);

/** The status of the answer, or "closed". */
function ask(socket: Socket, line: string): Promise<string> {
  return new Promise((resolve) => {
    socket.once("data", (bytes) => resolve(bytes.toString("latin1", 9, 12)));
    socket.write(
      `${line} HTTP/1.1\r\nHost: localhost\r\n\r\n`,
      (error) => error && resolve("closed"),
    );
    socket.once("close", () => resolve("closed"));
  });
}

describe.each([
  ["have sent nothing", undefined, 1],
  ["have sent a request", "GET /livez", 1],
  ["have sent a POST that fails", "POST /v1/switchover", 1],
  ["each have their own address", undefined, Infinity],
])("beside more strangers than the limit that %s", (_what, request, addresses) => {
  const sockets: Socket[] = [];
  afterEach(() => sockets.splice(0).forEach((socket) => socket.destroy()));

  async function open(from = 0): Promise<Socket> {
    const localAddress = `127.0.${Math.floor(from / 250)}.${(from % 250) + 1}`;
    const port = Number(new URL(server.url).port);
    const socket = connect({ host: "127.0.0.1", port, localAddress });
    sockets.push(socket.on("error", () => undefined));
    await once(socket, "connect");
    return socket;
  }

  test("the master keeps its connection between two barriers", async () => {
    const master = await open();
    expect(await ask(master, "POST /v1/barrier")).toBe("200");
    for (let count = 0; count < 2100; count++) {
      const stranger = await open((count + 1) % addresses);
      if (request !== undefined) await ask(stranger, request);
    }
    // Its answer shows that the server has accepted all of them.
    await server.call("/livez");
    expect(await ask(master, "POST /v1/barrier")).toBe("200");
  });
});

describe("for other machines", () => {
  const outside = { address: { host: "*", port: 0 }, access: { from: "Anywhere" } } as const;

  test("it serves IPv4 and IPv6, and only reads, also with a token from this machine", async () => {
    await server.close();
    await server.open(outside);
    const { port } = new URL(server.url);
    const hosts =
      networkInterfaces()["lo"]?.some(({ family }) => family === "IPv6") === true
        ? ["127.0.0.1", "[::1]"]
        : ["127.0.0.1"];
    for (const host of hosts) {
      expect((await fetch(`http://${host}:${port}/livez`)).status).toBe(200);
      expect((await fetch(`http://${host}:${port}/v1/role`)).status).toBe(200);
    }
    for (const path of [
      "/v1/barrier",
      "/v1/checkpoint",
      "/v1/switchover",
      "/v1/restore",
      "/v1/resume",
      "/v1/verify",
    ]) {
      expect(await server.call(path, { method: "POST" })).toMatchObject({
        status: 403,
        body: { code: "HttpForbidden" },
      });
    }
  });

  test("idle connections don't keep a new caller out", async () => {
    await server.close();
    await server.open(outside);
    const port = Number(new URL(server.url).port);
    const idle = Array.from({ length: 200 }, () => connect(port, "127.0.0.1"));
    const closed = idle.map(
      (socket) => new Promise<void>((resolve) => socket.once("close", () => resolve())),
    );
    try {
      await Promise.all(idle.map((socket) => new Promise((done) => socket.once("connect", done))));
      expect((await server.call("/livez")).status).toBe(200);
      // The oldest ones are closed: one address can have 64 connections.
      await Promise.all(closed.slice(0, 200 - 64));
    } finally {
      for (const socket of idle) socket.destroy();
    }
  });
});

test.each([
  ["no token", {}],
  ["a wrong token", { authorization: "Bearer 0123abce" }],
  ["a longer token", { authorization: "Bearer 0123abcd0" }],
])("a change with %s is refused, a barrier isn't", async (_what, headers) => {
  for (const path of [
    "/v1/checkpoint",
    "/v1/switchover",
    "/v1/restore",
    "/v1/resume",
    "/v1/verify",
  ]) {
    expect((await server.call(path, { method: "POST", headers })).status).toBe(403);
  }
  expect((await server.call("/v1/barrier", { method: "POST", headers })).status).toBe(200);
});

test("a port in use and an address of another machine are clear errors", async () => {
  const port = Number(new URL(server.url).port);
  const second = server.make({ address: { host: "127.0.0.1", port } });
  await expect(second.listen()).rejects.toMatchObject({
    code: "AddressInUse",
    message: expect.stringContaining(`127.0.0.1:${port}`),
  });
  const foreign = server.make({ address: { host: "192.0.2.1", port: 0 } });
  await expect(foreign.listen()).rejects.toMatchObject({ code: "HttpAddressInvalid" });
});
