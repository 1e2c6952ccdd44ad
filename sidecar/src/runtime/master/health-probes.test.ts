import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { readdirSync, readFileSync } from "node:fs";
import { createServer, type Server } from "node:http";
import { createServer as createTcpServer, type AddressInfo } from "node:net";
import { afterEach, describe, expect, test } from "@jest/globals";
import type { HealthProbe } from "../../member/health.ts";
import { healthProbe } from "./health-probes.ts";
import { livingMembers, livingStatOf, parseStat } from "../proc/processes.ts";

const environment = { env: process.env, cwd: undefined };
const signal = new AbortController().signal;
let server: Server | undefined;

afterEach(() => {
  server?.closeAllConnections();
  server?.close();
  server = undefined;
});

function exec(script: string): HealthProbe {
  return healthProbe({ type: "Exec", command: ["sh", "-c", script] }, environment);
}

describe("exec", () => {
  test("exit code 0 is healthy, any other is not and gives a reason", async () => {
    expect(await exec("exit 0")(signal)).toMatchObject({ ok: true });
    expect(await exec("echo no quorum >&2; exit 3")(signal)).toEqual({
      ok: false,
      reason: "sh exited with code 3: no quorum",
    });
    expect(await exec("kill -9 $$")(signal)).toEqual({ ok: false, reason: "sh ended by SIGKILL" });
    const missing = healthProbe({ type: "Exec", command: ["/no/such/probe"] }, environment);
    expect(await missing(signal)).toMatchObject({
      ok: false,
      reason: expect.stringContaining("ENOENT"),
    });
  });

  test("a sidecar without free file descriptors reports a failed check, and keeps running", () => {
    const program = `
      import { openSync } from "node:fs";
      import { healthProbe } from "${new URL("health-probes.ts", import.meta.url).href}";
      const probe = healthProbe({ type: "Exec", command: ["true"] }, { env: process.env });
      const { stdout } = process;
      try {
        for (;;) openSync("/dev/null");
      } catch {}
      stdout.write((await probe(new AbortController().signal)).reason);
    `;
    const script = 'ulimit -n 100 && exec "$0" --input-type=module --eval "$1"';
    const output = execFileSync("sh", ["-c", script, process.execPath, program]);
    expect(String(output)).toContain("EMFILE");
  });

  test("a command that hangs is killed with its children", async () => {
    const late = new AbortController();
    const asked = exec("echo $$ >&2; sleep 1007 & wait");
    let group = 0;
    const answer = asked(late.signal);
    while (group === 0) {
      await new Promise(setImmediate);
      group = groupOf("sleep\x001007");
    }
    late.abort(new Error("too late"));
    expect(await answer).toMatchObject({ ok: false, reason: expect.stringContaining("too late") });
    while (livingMembers(group).length > 0) await new Promise(setImmediate);
  });
});

test("http: status 200 to 399 is healthy, a silent server is not", async () => {
  let status = 200;
  server = createServer((request, response) => {
    if (request.url !== "/silent") response.writeHead(status, { location: "/silent" }).end();
  });
  await new Promise<void>((resolve) => server?.listen(0, "127.0.0.1", resolve));
  const { port } = server.address() as AddressInfo;
  const ask = (path: string, until = signal) =>
    healthProbe({ type: "Http", url: `http://127.0.0.1:${port}${path}` }, environment)(until);
  expect((await ask("/")).ok).toBe(true);
  status = 302;
  expect((await ask("/")).ok).toBe(true);
  status = 503;
  expect(await ask("/")).toMatchObject({ ok: false, reason: expect.stringContaining("503") });
  const late = new AbortController();
  const silent = ask("/silent", late.signal);
  late.abort(new Error("too late"));
  expect((await silent).ok).toBe(false);
  server.close();
  server.closeAllConnections();
  expect(await ask("/")).toMatchObject({
    ok: false,
    reason: expect.stringContaining("ECONNREFUSED"),
  });
});

test("tcp: for a container's probe, a connection is healthy", async () => {
  const listener = createTcpServer();
  await new Promise<void>((resolve) => listener.listen(0, "127.0.0.1", resolve));
  const { port } = listener.address() as AddressInfo;
  const ask = healthProbe({ type: "Tcp", host: "127.0.0.1", port }, environment);
  expect((await ask(signal)).ok).toBe(true);
  await new Promise((resolve) => listener.close(resolve));
  expect((await ask(signal)).ok).toBe(false);
});

describe("tcp with a reaction", () => {
  const silent = { ok: false, reason: expect.stringContaining("is open but silent") };

  test.each([
    ["greets", "socket.write('hello')", { ok: true }],
    ["closes when its client does", "socket.resume().on('end', () => socket.end())", { ok: true }],
    ["resets", "socket.resume().on('end', () => socket.resetAndDestroy())", { ok: true }],
    ["keeps a half-closed connection", "socket.resume()", silent],
  ])("a server that %s fails the check while it is frozen", async (_what, reaction, expected) => {
    const script = `const server = net.createServer({ allowHalfOpen: true }, (socket) => {
      socket.on("error", () => {});
      ${reaction};
    }).listen(0, "127.0.0.1", () => process.stdout.write(String(server.address().port)));`;
    const child = spawn(process.execPath, ["-e", script], { stdio: ["ignore", "pipe", "inherit"] });
    try {
      const port = Number(String(await once(child.stdout, "data")));
      const ask = (limit: { reactionMs?: number; mayStaySilent?: boolean }) =>
        healthProbe({ type: "Tcp", host: "127.0.0.1", port, ...limit }, environment)(signal);
      expect(await ask({ reactionMs: expected.ok ? 60_000 : 200 })).toMatchObject(expected);
      expect(await ask({ reactionMs: 2000, mayStaySilent: true })).toMatchObject({ ok: true });
      child.kill("SIGSTOP");
      while (livingStatOf(child.pid ?? 0)?.state !== "T") await new Promise(setImmediate);
      expect(await ask({ reactionMs: 200 })).toMatchObject(silent);
      expect(await ask({ reactionMs: 200, mayStaySilent: true })).toEqual({
        ok: false,
        reason: expect.stringContaining("doesn't accept the connection"),
      });
      expect(await ask({})).toMatchObject({ ok: true });
    } finally {
      child.kill("SIGKILL");
    }
  });
});

test("none: always healthy; an aborted check answers, too", async () => {
  expect((await healthProbe({ type: "None" }, environment)(signal)).ok).toBe(true);
  const tcp = healthProbe({ type: "Tcp", host: "127.0.0.1", port: 1 }, environment);
  expect((await tcp(AbortSignal.abort(new Error("gone")))).ok).toBe(false);
});

/** 0 if there is no such process. */
function groupOf(commandLine: string): number {
  for (const name of readdirSync("/proc")) {
    try {
      if (readFileSync(`/proc/${name}/cmdline`, "latin1").startsWith(commandLine)) {
        return parseStat(readFileSync(`/proc/${name}/stat`, "latin1"))?.group ?? 0;
      }
    } catch {
      // No process, or not any more.
    }
  }
  return 0;
}
