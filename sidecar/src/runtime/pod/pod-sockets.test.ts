import { expect, test } from "@jest/globals";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { connect, createServer, type AddressInfo } from "node:net";
import { freePort } from "../../../../e2e/tools/free-port.ts";
import { readSockets } from "./pod-sockets.ts";

/** Unlike a pod, this test shares its table with other tests, which leave thousands of sockets. */
const readAll = (proxied: number[]) => readSockets(proxied, { bytesMax: Infinity });

test("a port on loopback counts only if the sidecar forwards to it, and only while it is open", async () => {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  expect(readAll([])?.ports ?? []).not.toContain(port);
  expect(readAll([port])?.ports).toContain(port);
  await once(server.close(), "close");
  expect(readAll([port])?.ports ?? []).not.toContain(port);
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
    expect(readAll([port])?.used?.includes(port)).toBe(args.length > 0);
  } finally {
    child.kill("SIGKILL");
    for (const socket of sockets) socket.destroy();
  }
});

test("only connections that wait to be accepted are listed, also if the client has given up", async () => {
  const child = spawn(process.execPath, ["-e", SERVER], { stdio: ["pipe", "pipe", "inherit"] });
  const port = Number(String(await once(child.stdout, "data")));
  const open = () => connect(port, "127.0.0.1").on("error", () => undefined);
  const waiting = () => [...(readAll([port])?.unaccepted ?? [])].filter(([, to]) => to === port);
  const sockets = [open()];
  try {
    await once(child.stdout, "data");
    expect(waiting()).toEqual([]);
    sockets.push(open(), open());
    await Promise.all(sockets.slice(1).map((socket) => once(socket, "connect")));
    const before = waiting();
    expect(before).toHaveLength(2);
    expect(readAll([port])?.used).toContain(port);
    await once(sockets[1]!.end(), "finish");
    expect(waiting()).toEqual(before);
    sockets.push(...Array.from({ length: 20 }, open));
    await Promise.all(sockets.slice(3).map((socket) => once(socket, "connect")));
    await Promise.all(sockets.slice(2).map((socket) => once(socket.resetAndDestroy(), "close")));
    expect(waiting()).toHaveLength(1);
  } finally {
    child.kill("SIGKILL");
    for (const socket of sockets) socket.destroy();
  }
});
