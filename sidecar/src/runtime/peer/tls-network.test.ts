import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { connect, createServer, type AddressInfo, type Server, type Socket } from "node:net";
import { networkInterfaces } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";
import { connect as connectTls, TLSSocket, type ConnectionOptions } from "node:tls";
import { afterEach, describe, expect, test } from "@jest/globals";
import { PEER_MESSAGE_BYTES_MAX, STRANGER_MESSAGE_BYTES_MAX } from "../../base/peer-network.ts";
import { selfSigned } from "../../base/self-signed.ts";
import {
  describePeerNetworkContract,
  RecordedEnd,
} from "../../base/testing/peer-network-contract.ts";
import { silent } from "../../base/testing/silent-logger.ts";
import { ManualClock } from "../../base/testing/test-clock.ts";
import { KNOCK_BYTES, knockFor } from "./knock.ts";
import { SILENT_MAX, TlsNetwork, UNTRUSTED_MAX } from "./tls-network.ts";

const { signal } = new AbortController();
const cleanups: (() => unknown)[] = [];
let clock = new ManualClock();
let warnings: string[] = [];

afterEach(async () => {
  for (const cleanup of cleanups.splice(0)) await cleanup();
  clock = new ManualClock();
  warnings = [];
});

async function until(isDone: () => boolean): Promise<void> {
  while (!isDone()) await sleep(2);
}

async function open(host = "127.0.0.1", port = 0): Promise<TlsNetwork> {
  const logger = { ...silent, warn: (_: object, text: string) => void warnings.push(text) };
  const network = await TlsNetwork.listen({ host, port }, { clock, logger });
  cleanups.push(() => network.close());
  return network;
}

/** A primary, and the connections that it has passed on. */
async function openPrimary(host?: string) {
  const network = await open(host);
  const accepted: RecordedEnd[] = [];
  network.accept((made) => accepted.push(new RecordedEnd(made)), signal);
  const { endpoint } = network;
  const port = Number(endpoint.address.split(":").at(-1));
  /** A standby's connection, which is not trusted yet. */
  const dial = async (address = endpoint.address) => {
    const made = await (await open()).connect({ ...endpoint, address }, signal);
    const dialed = new RecordedEnd(made);
    const find = (): RecordedEnd | undefined =>
      accepted.find((end) => end.connection.id === made.id);
    await until(() => find() !== undefined);
    return { dialed, accepted: find() as RecordedEnd };
  };
  const raw = async (): Promise<Socket> => {
    const socket = connect(port, "127.0.0.1").on("error", () => undefined);
    cleanups.push(() => socket.destroy());
    await once(socket, "connect");
    return socket;
  };
  /** A program that can read the bucket, and so knows the fingerprint. */
  const knocked = async (options: ConnectionOptions = {}): Promise<TLSSocket> => {
    const socket = await raw();
    socket.write(knockFor(endpoint.fingerprint));
    const secure = connectTls({ socket, rejectUnauthorized: false, ...options });
    await once(
      secure.on("error", () => undefined),
      "secureConnect",
    );
    return secure.resume();
  };
  return { network, endpoint, port, accepted, dial, raw, knocked };
}

async function serve(server: Server): Promise<string> {
  cleanups.push(() => server.close());
  await once(server.listen(0, "127.0.0.1"), "listening");
  return `127.0.0.1:${(server.address() as AddressInfo).port}`;
}

function framed(length: number, content = Buffer.alloc(length)): Buffer {
  const head = Buffer.alloc(4);
  head.writeUInt32LE(length);
  return Buffer.concat([head, content]);
}

describePeerNetworkContract("TLS", async () => ({
  primary: await open(),
  standby: await open(),
  until,
  dispose: async () => undefined,
}));

describe("a stranger gets no byte and no connection", () => {
  test.each<[string, (socket: Socket) => unknown]>([
    ["junk", (socket) => socket.write(randomBytes(100_000))],
    [
      "an HTTP request",
      (socket) => socket.write(`GET / HTTP/1.1\r\nHost: ${"a".repeat(40)}\r\n\r\n`),
    ],
    ["a handshake", (socket) => connectTls({ socket }).on("error", () => undefined)],
    ["a knock for another run", (socket) => socket.write(knockFor("0".repeat(64)))],
    ["a few bytes and the end", (socket) => socket.end("hello")],
    ["only the end", (socket) => socket.end()],
  ])("if it sends %s", async (_name, act) => {
    const { raw, accepted } = await openPrimary();
    const socket = await raw();
    let bytes = 0;
    socket.on("data", (chunk: Buffer) => (bytes += chunk.length));
    act(socket);
    await until(() => socket.destroyed);
    expect([bytes, accepted]).toEqual([0, []]);
  });

  test("if it replays a standby's connection, which shows it no message", async () => {
    const { raw, dial, port, accepted } = await openPrimary();
    const recorded: Buffer[] = [];
    const relay = createServer((socket) => {
      socket.on("data", (bytes: Buffer) => recorded.push(bytes)).on("error", () => undefined);
      socket.pipe(connect(port, "127.0.0.1").on("error", () => undefined)).pipe(socket);
    });
    const ends = await dial(await serve(relay));
    ends.dialed.send("a secret");
    await until(() => ends.accepted.messages.length > 0);
    expect(Buffer.concat(recorded).includes("a secret")).toBe(false);
    const socket = (await raw()).resume();
    socket.write(Buffer.concat(recorded));
    await until(() => socket.destroyed);
    expect([socket.bytesRead, accepted.length]).toEqual([0, 1]);
  });
});

describe("a caller that knows the fingerprint", () => {
  test.each([
    ["a message that is too large", framed(STRANGER_MESSAGE_BYTES_MAX + 1), 0],
    ["the length of a huge message", framed(2 ** 32 - 1, Buffer.alloc(0)), 0],
    ["a second message", Buffer.concat([framed(STRANGER_MESSAGE_BYTES_MAX), framed(1)]), 1],
    ["empty messages", Buffer.alloc(100_000), 1],
  ])("is closed if it sends %s before it is trusted", async (_name, bytes, messages) => {
    const { knocked, accepted } = await openPrimary();
    (await knocked()).write(bytes);
    await until(() => accepted[0]?.closedReasons.length === 1);
    expect(accepted[0]?.messages).toHaveLength(messages);
  });

  test("can send its message byte by byte", async () => {
    const { knocked, accepted } = await openPrimary();
    const socket = await knocked();
    for (const byte of framed(5, Buffer.from("hello"))) socket.write(Buffer.from([byte]));
    await until(() => accepted[0]?.texts[0] === "hello");
    expect(accepted[0]?.closedReasons).toEqual([]);
  });

  test("gets neither TLS 1.2 nor a resumed session", async () => {
    const { knocked } = await openPrimary();
    await expect(knocked({ maxVersion: "TLSv1.2" })).rejects.toThrow(/protocol version/);
    const [session] = (await once(await knocked(), "session")) as [Buffer];
    expect((await knocked({ session })).isSessionReused()).toBe(false);
  });
});

test("connections that aren't trusted end after a while, and a trusted one stays", async () => {
  const { raw, knocked, dial, endpoint } = await openPrimary();
  const quiet = await raw();
  const slow = await raw();
  const withoutHandshake = await raw();
  slow.write("x");
  withoutHandshake.write(knockFor(endpoint.fingerprint));
  const strangers = [quiet, slow, withoutHandshake, await knocked()].map((each) => each.resume());
  const { dialed, accepted } = await dial();
  accepted.connection.trust();
  clock.advance(60_000);
  await until(() => strangers.every((each) => each.destroyed));
  dialed.send("one", "two");
  await until(() => accepted.messages.length === 2);
  expect(clock.sleeping).toBe(0);
});

test("silent connections displace only each other, also from a standby's address", async () => {
  const { raw, dial } = await openPrimary();
  const before = await dial();
  const strangers: Socket[] = [];
  while (strangers.length < SILENT_MAX + 50) strangers.push((await raw()).resume());
  await until(() => strangers.filter((each) => each.destroyed).length === 50);
  for (const { dialed, accepted } of [before, await dial()]) {
    dialed.send("hello");
    await until(() => accepted.messages.length === 1);
    expect(accepted.closedReasons).toEqual([]);
  }
});

test("callers that know the fingerprint displace no trusted connection", async () => {
  const { knocked, dial } = await openPrimary();
  const { dialed, accepted } = await dial();
  accepted.connection.trust();
  const strangers: Socket[] = [];
  while (strangers.length < UNTRUSTED_MAX + 5) strangers.push(await knocked());
  await until(() => strangers.filter((each) => each.destroyed).length === 5);
  dialed.send("hello");
  await until(() => accepted.messages.length === 1);
  expect(accepted.closedReasons).toEqual([]);
});

test("a connection ends if the other end reads nothing", async () => {
  const { knocked, accepted } = await openPrimary();
  (await knocked()).pause();
  await until(() => accepted.length === 1);
  const message = Buffer.alloc(PEER_MESSAGE_BYTES_MAX);
  const [{ connection, closedReasons }] = accepted as [RecordedEnd];
  for (let count = 0; count < 20; count++) connection.send(message);
  await until(() => closedReasons.length > 0);
  expect(closedReasons).toEqual(["the other end doesn't read its messages"]);
});

test("a member that stops ends its connections, and leaves no timer", async () => {
  const { network, dial, raw } = await openPrimary();
  await raw();
  const { dialed } = await dial();
  await network.close();
  await until(() => dialed.closedReasons.length > 0 && clock.sleeping === 0);
  expect(dialed.closedReasons).toHaveLength(1);
});

test("a standby refuses another certificate", async () => {
  const identity = await selfSigned();
  const impostor = createServer((socket) => {
    socket.once("readable", () => {
      socket.read(KNOCK_BYTES);
      new TLSSocket(socket, { isServer: true, ...identity }).on("error", () => undefined);
    });
  });
  const to = { address: await serve(impostor), fingerprint: "0".repeat(64) };
  await expect((await open()).connect(to, signal)).rejects.toThrow(/another certificate/);
});

describe("peer.address", () => {
  const hasIpv6 = Object.values(networkInterfaces())
    .flat()
    .some((each) => each?.address === "::1");

  test.each([
    ["localhost", "localhost", "localhost", 0],
    ["a host name", "meta-1.example", "127.0.0.1", 0],
    ["forwarded from another machine", "192.0.2.1", "127.0.0.1", 1],
    ["IPv6 and forwarded", "2001:db8::1", "127.0.0.1", 1],
    ...(hasIpv6 ? [["IPv6", "::1", "[::1]", 0] as const] : []),
  ] as const)("can be %s", async (_name, host, reachedAt, warned) => {
    const { endpoint, port, dial } = await openPrimary(host);
    expect(endpoint.address.replaceAll(/[[\]]/g, "")).toBe(`${host}:${port}`);
    await dial(`${reachedAt}:${port}`);
    expect(warnings).toHaveLength(warned);
  });

  test("is the only address that is open, if this machine has it", async () => {
    const { dial, port } = await openPrimary("127.0.0.1");
    await expect(dial(`127.0.0.2:${port}`)).rejects.toThrow(
      /^Can't connect to 127.0.0.2:.*REFUSED/,
    );
  });

  test("that is in use names the setting", async () => {
    const { port } = await openPrimary();
    await expect(open("127.0.0.1", port)).rejects.toMatchObject({
      code: "AddressInUse",
      hint: expect.stringContaining("peer.address"),
    });
  });
});

test("a standby that is pushed out before its knock tries again at once", async () => {
  const { port, dial } = await openPrimary();
  let left = 3;
  const proxy = createServer((socket) => {
    socket.on("error", () => undefined);
    cleanups.push(() => socket.destroy());
    if (left-- > 0) socket.destroy();
    else socket.pipe(connect(port, "127.0.0.1").on("error", () => undefined)).pipe(socket);
  });
  await dial(await serve(proxy));
  expect(left).toBe(-1);
});
