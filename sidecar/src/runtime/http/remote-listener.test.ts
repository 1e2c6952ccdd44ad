import { spawnSync } from "node:child_process";
import { once } from "node:events";
import { request } from "node:https";
import { connect } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { Worker } from "node:worker_threads";
import { afterEach, beforeEach, describe, expect, jest, test } from "@jest/globals";
import { STATUS_TOKEN_HEADER } from "../../../../api/src/status-token.ts";
import { SystemClock } from "../../base/system/system-clock.ts";
import { silent } from "../../base/testing/silent-logger.ts";
import { Gate } from "../pod/gate.ts";
import { RemoteListener, type RemoteListenerDeps } from "./remote-listener.ts";
import { routes } from "./routes.ts";
import { TestServer, TOKEN, untilAborted } from "./testing/test-server.ts";

const clock = new SystemClock();
const statusToken = "0123abcd";
let local: TestServer;
let listener: RemoteListener;
let port: number;

function make(at: number, certificate?: RemoteListenerDeps["certificate"]): RemoteListener {
  const deps = { clock, logger: silent, member: local.member, certificate, statusToken };
  return new RemoteListener({ host: "127.0.0.1", port: at }, deps);
}

beforeEach(async () => {
  local = new TestServer();
  await local.open();
  listener = make(0);
  ({ port } = await listener.listen());
});

afterEach(() => Promise.all([listener.close(), local.close()]));

async function get(path: string, url = `http://127.0.0.1:${port}`): Promise<string> {
  const answer = await fetch(`${url}${path}`, { headers: { [STATUS_TOKEN_HEADER]: statusToken } });
  return `${answer.status} ${await answer.text()}`;
}

test("a caller with the status token gets the same answers as this machine, and never older ones", async () => {
  const { member } = local;
  const paths = Object.entries(routes).flatMap(([path, { method, needs }]) =>
    method === "GET" && needs === undefined ? [path] : [],
  );
  const query: Record<string, string> = {
    "/v1/gate": "?waitSeconds=0",
    "/v1/probe": "?type=liveness",
  };
  const gate = new Gate();
  const changes = [
    (): void => undefined,
    (): void => {
      member.gate = gate;
      member.probes = { check: async (type, host) => ({ ok: false, reason: `${type} ${host}` }) };
      member.board.enter("Primary", "serving", { epoch: 4, writable: true });
    },
    (): void => gate.open(),
  ];
  for (const change of changes) {
    change();
    for (const path of paths.map((each) => `${each}${query[each] ?? ""}`)) {
      expect(await get(path)).toBe(await get(path, local.url));
    }
  }
});

describe.each<[string, Record<string, string>]>([
  ["no token", {}],
  ["an empty token", { [STATUS_TOKEN_HEADER]: "" }],
  ["another pod's token", { [STATUS_TOKEN_HEADER]: "4567cdef" }],
  ["the token for local changes", { authorization: `Bearer ${TOKEN}` }],
])("a caller with %s", (_what, headers) => {
  const SECRET = "the master's last output";

  async function ask(path: string): Promise<[number, string]> {
    const answer = await fetch(`http://127.0.0.1:${port}${path}`, { headers });
    return [answer.status, await answer.text()];
  }

  test("gets roles, probes and metrics, and no free text from any call", async () => {
    const { member } = local;
    member.gate = new Gate();
    member.probes = { check: async () => ({ ok: false, reason: SECRET }) };
    member.board.enter("Halted", SECRET);
    const expected: Record<string, [number, string]> = {
      "/v1/gate?waitSeconds=0": [503, '"role":"Halted"'],
      "/v1/members": [403, "HttpForbidden"],
      "/v1/pre-stop": [200, '"ok":true'],
      "/v1/probe?type=liveness": [503, '"ok":false'],
      "/v1/role": [200, '"role":"Halted"'],
      "/v1/status": [403, "only roles, probes and metrics"],
      "/healthz": [200, '"role":"Halted"'],
      "/livez": [200, '"status":"ok"'],
      "/metrics": [200, "metamaster_epoch 3"],
      "/primary": [503, '"primary":"alpha"'],
      "/readyz": [503, '"ready":false'],
    };
    const readable = Object.keys(routes).filter((path) => routes[path]?.method === "GET");
    expect(Object.keys(expected).map((path) => path.split("?")[0])).toEqual(readable);

    for (const [path, [status, part]] of Object.entries(expected)) {
      const answer = await ask(path);
      expect([path, ...answer]).toEqual([path, status, expect.stringContaining(part)]);
      expect(answer[1]).not.toContain(SECRET);
    }

    member.metrics = () => Promise.reject(new Error(SECRET));
    expect(await ask("/metrics")).toEqual([500, '{"code":"Unexpected"}\n']);
  });
});

test("other machines can't list the members, which costs requests to the bucket", async () => {
  expect(await get("/v1/members")).toMatch(/^403 /);
});

test("long polls return when the role changes and when the gate opens", async () => {
  const gate = (local.member.gate = new Gate());
  const polls = [get("/v1/role?version=1&waitSeconds=600"), get("/v1/gate?waitSeconds=600")];
  await sleep(100);
  local.member.board.enter("Standby", "following");
  gate.open();
  expect(await Promise.all(polls)).toEqual([
    expect.stringMatching(/^200 .*"role":"Standby"/),
    expect.stringMatching(/^200 .*"open":true/),
  ]);
});

test("a probe of the master ends when its caller disconnects", async () => {
  const caller = new AbortController();
  const ended = Promise.withResolvers<unknown>();
  local.member.probes = {
    check: (_type, _host, signal) => (caller.abort(), untilAborted(signal, ended.resolve)),
  };
  const { signal } = caller;
  await fetch(`http://127.0.0.1:${port}/v1/probe?type=startup`, { signal }).catch(() => undefined);
  await ended.promise;
});

test("/livez is not answered while the member's thread hangs", async () => {
  const script = `
    const ask = (path, ms) => fetch("http://127.0.0.1:${port}" + path, { signal: AbortSignal.timeout(ms) })
      .then(({ status }) => status, () => "none");
    console.log(await ask("/unknown", 60000), await ask("/livez", 300));`;
  expect(await get("/livez")).toMatch(/^200/);
  const { stdout } = spawnSync(process.execPath, ["--input-type=module", "-e", script]);
  expect(stdout.toString()).toBe("404 none\n");
});

test("many callers share a few answers of the member's thread", async () => {
  const status = jest.spyOn(local.member, "status");
  const startMs = clock.monotonicMs();
  await Promise.all(Array.from({ length: 60 }, (_, index) => get(`/v1/status?${index}`)));
  expect(status.mock.calls.length).toBeLessThan(2 + (clock.monotonicMs() - startMs) / 90);
});

test("probes at many loopback addresses share their answers", async () => {
  await listener.close();
  listener = new RemoteListener(
    { host: "*", port: 0 },
    { clock, logger: silent, member: local.member, certificate: undefined },
  );
  ({ port } = await listener.listen());
  const hosts: string[] = [];
  local.member.probes = { check: async (_, host) => (hosts.push(host), { ok: true, reason: "" }) };
  const startMs = clock.monotonicMs();
  const urls = Array.from({ length: 40 }, (_, index) => `http://127.0.1.${index + 1}:${port}`);
  await Promise.all(urls.map((url) => get("/v1/probe?type=startup", url)));
  expect(new Set(hosts)).toEqual(new Set(["127.0.0.1"]));
  expect(hosts.length).toBeLessThan(2 + (clock.monotonicMs() - startMs) / 90);
});

test("a client that doesn't wait for its answers is disconnected", async () => {
  for (const at of [port, Number(new URL(local.url).port)]) {
    const socket = connect(at, "127.0.0.1").on("error", () => undefined);
    socket.resume().write("GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n".repeat(2));
    await new Promise((resolve) => socket.once("close", resolve));
  }
});

test("a client that closes its side after the request gets its answer", async () => {
  const socket = connect(port, "127.0.0.1").end("GET /livez HTTP/1.0\r\n\r\n");
  expect(Buffer.concat(await socket.toArray()).toString()).toMatch(/^HTTP\/1.1 200/);
});

test("with HTTPS the master is probed at the address that the kubelet has called", async () => {
  await listener.close();
  listener = make(0, { current: async () => undefined });
  const hosts: string[] = [];
  local.member.probes = { check: async (_, host) => (hosts.push(host), { ok: true, reason: "" }) };
  const address = await listener.listen();
  const options = { ...address, path: "/v1/probe?type=startup", rejectUnauthorized: false };
  await once(request({ ...options, agent: false }).end(), "response");
  expect(hosts).toEqual(["127.0.0.1"]);
});

test("a thread that has ended is started again at the same address", async () => {
  const sent = jest.spyOn(Worker.prototype, "postMessage");
  await get("/livez");
  await (sent.mock.contexts[0] as Worker).terminate();
  sent.mockRestore();
  while (!(await get("/livez").catch(() => "")).startsWith("200")) await sleep(50);
});

test("a port in use is a clear error", async () => {
  await expect(make(port).listen()).rejects.toMatchObject({
    code: "AddressInUse",
    hint: expect.stringContaining("http.remoteAddress"),
  });
});
