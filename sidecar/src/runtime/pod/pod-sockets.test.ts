import { expect, test } from "@jest/globals";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { connect, createServer, type AddressInfo, type Socket } from "node:net";
import { freePort } from "../../../../e2e/tools/free-port.ts";
import { readSockets } from "./pod-sockets.ts";

test("a port on loopback counts only if the sidecar forwards to it, and only while it is open", async () => {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  expect((await readSockets([]))?.ports ?? []).not.toContain(port);
  expect((await readSockets([port]))?.ports).toContain(port);
  await once(server.close(), "close");
  expect((await readSockets([port]))?.ports ?? []).not.toContain(port);
});

/** Hangs from its first connection on, until its input ends. */
const SERVER = `
const server = require("node:net").createServer((socket) => {
  require("node:fs").writeSync(1, "accepted");
  require("node:fs").readFileSync(0);
  socket.end();
}).listen(0, "127.0.0.1", () => require("node:fs").writeSync(1, String(server.address().port)));`;

/** Answers one connection if it has an argument after its port, and then hangs. */
const ONCE = `
const { readFileSync, writeSync } = require("node:fs");
const hang = (text) => (writeSync(1, text), readFileSync(0));
const server = require("node:net").createServer((socket) => socket.resume().end().on("close", () => hang("closed")));
server.listen(process.argv[1], "127.0.0.1", () => (process.argv[2] ? writeSync.bind(null, 1) : hang)(String(server.address().port)));`;

test.each([[["serves"]], [[]]])("a port is used once it has served a client: %j", async (args) => {
  // Closed connections of other tests stay listed for a minute, on the ports that the kernel picks.
  const port = await freePort();
  const child = spawn(process.execPath, ["-e", ONCE, `${port}`, ...args], { stdio: "pipe" });
  await once(child.stdout, "data");
  const open = () => connect(port, "127.0.0.1").on("error", () => undefined);
  const sockets = [open().resume()];
  try {
    if (args.length > 0) await once(child.stdout, "data");
    sockets.push(open());
    await once(sockets[1]!, "connect");
    expect((await readSockets([port]))?.used?.includes(port)).toBe(args.length > 0);
  } finally {
    child.kill("SIGKILL");
    for (const socket of sockets) socket.destroy();
  }
});

test("only connections that wait to be accepted are listed, also if the client has given up", async () => {
  const child = spawn(process.execPath, ["-e", SERVER], { stdio: ["pipe", "pipe", "inherit"] });
  const port = Number(String(await once(child.stdout, "data")));
  const open = () => connect(port, "127.0.0.1").on("error", () => undefined);
  const waiting = async () =>
    [...((await readSockets([port]))?.unaccepted ?? [])].filter(([, to]) => to === port);
  const sockets = [open()];
  try {
    await once(child.stdout, "data");
    expect(await waiting()).toEqual([]);
    sockets.push(open(), open());
    await Promise.all(sockets.slice(1).map((socket) => once(socket, "connect")));
    const before = await waiting();
    expect(before).toHaveLength(2);
    expect((await readSockets([port]))?.used).toContain(port);
    await once(sockets[1]!.end(), "finish");
    expect(await waiting()).toEqual(before);
    sockets.push(...Array.from({ length: 20 }, open));
    await Promise.all(sockets.slice(3).map((socket) => once(socket, "connect")));
    await Promise.all(sockets.slice(2).map((socket) => once(socket.resetAndDestroy(), "close")));
    expect(await waiting()).toHaveLength(1);
  } finally {
    child.kill("SIGKILL");
    for (const socket of sockets) socket.destroy();
  }
});

test("connections that wait are all found among 8,000 other sockets", async () => {
  const child = spawn(process.execPath, ["-e", SERVER], { stdio: ["pipe", "pipe", "inherit"] });
  const port = Number(String(await once(child.stdout, "data")));
  const other = createServer((socket) => socket.on("error", () => undefined)).listen(
    0,
    "127.0.0.1",
  );
  await once(other, "listening");
  const sockets: Socket[] = [];
  const open = (to: number, count: number): Promise<unknown> => {
    const opened = Array.from({ length: count }, () => connect(to, "127.0.0.1"));
    sockets.push(...opened);
    return Promise.all(
      opened.map((each) =>
        once(
          each.on("error", () => undefined),
          "connect",
        ),
      ),
    );
  };
  try {
    await Promise.all([open(port, 1), once(child.stdout, "data")]);
    await open(port, 200);
    for (let round = 0; round < 20; round++) await open((other.address() as AddressInfo).port, 200);
    const { unaccepted = [] } = (await readSockets([port])) ?? {};
    expect([...unaccepted].filter(([, to]) => to === port)).toHaveLength(200);
  } finally {
    // A reset leaves nothing in the table.
    for (const socket of sockets) socket.resetAndDestroy();
    other.close();
    child.kill("SIGKILL");
  }
});
