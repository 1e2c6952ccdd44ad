import { mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { request as httpRequest } from "node:http";
import { request as httpsRequest } from "node:https";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, jest, test } from "@jest/globals";
import { podTest } from "../tools/pod-test.ts";
import { OperatorMetrics } from "../../operator/src/metrics/operator-metrics.ts";
import { serveHttp } from "../../operator/src/metrics/serve-http.ts";
import { SystemClock } from "../../sidecar/src/base/system/system-clock.ts";
import {
  get,
  misbehave,
  misbehaviors,
  type MisbehaviorName,
  type Target,
} from "../tools/strangers.ts";
import { put } from "./key-value.ts";
import { MasterContainer } from "./master-container.ts";
import { MemberProcess } from "./member-process.ts";
import { WatchdogContainer } from "./watchdog-container.ts";

// Every socket x every misbehavior.

jest.setTimeout(120_000);

const names = Object.keys(misbehaviors) as MisbehaviorName[];
/** Beside the connections of strangers. */
const OWN_FILES_MAX = 60;
const MEMORY_MB_MAX = 300;

/** Like the kubelet: a new connection from another address than the strangers'. */
function probe(port: number, path: string, isTls = false): Promise<number | undefined> {
  return new Promise((resolve, reject) => {
    const options = { host: "127.0.0.1", port, path, agent: false, rejectUnauthorized: false };
    (isTls ? httpsRequest : httpRequest)(options, (answer) => resolve(answer.resume().statusCode))
      .on("error", reject)
      .end();
  });
}

async function during(
  name: MisbehaviorName,
  target: Target,
  check: () => Promise<void>,
): Promise<void> {
  const { begun, stop } = misbehave(name, target);
  try {
    await begun;
    await check();
  } finally {
    stop();
  }
}

const http = { request: get("/metrics") };
const sockets = {
  "http.remoteAddress": (member) => ({
    ...http,
    at: remotePort(member),
    limit: 64,
    waiting: nextRole(),
  }),
  "http.address": (member) => ({
    ...http,
    at: Number(new URL(member.url).port),
    limit: 2048,
    from: () => "127.0.0.1",
    waiting: nextRole(),
  }),
  "sync.sock": ({ syncDirectory, database }) => ({
    at: join(syncDirectory, "sync.sock"),
    limit: 512,
    request: `File 1 1 1 1 0 ${database}/000001.log\0`,
  }),
  "the watchdog's socket": ({ watchdogSocket }) => ({
    at: watchdogSocket,
    limit: 64,
    request: "hello\n",
  }),
  "the instance lock": ({ data }) => {
    const found = readdirSync(join(data, ".metamaster"), { recursive: true, withFileTypes: true });
    const { parentPath = "", name = "" } = found.find((each) => each.isSocket()) ?? {};
    return { at: join(parentPath, name), limit: 64, request: "hello\n" };
  },
  HTTPS: (member) => ({ at: remotePort(member), isTls: true, limit: 64, request: get("/readyz") }),
} satisfies Record<string, (member: MemberProcess) => Target>;

let roleVersion = 0;
const nextRole = (): string => get(`/v1/role?version=${roleVersion}`);
const remotePort = ({ output }: MemberProcess): number =>
  Number(/read-only, on https?:\/\/[\d.]+:(\d+)/.exec(output)?.[1]);

describe.each([false, true])("a primary in a pod (HTTPS: %s)", (isTls) => {
  let root: string;
  let member: MemberProcess;
  let containers: readonly { readonly end: () => Promise<void> }[] = [];
  let master: string;

  beforeAll(async () => {
    root = mkdtempSync(join(tmpdir(), "mm-"));
    // Without files in this directory the member makes its own certificate.
    const more = [
      "  remoteAddress: 127.0.0.1:0",
      ...(isTls ? ["  tlsDirectory: tls"] : []),
      "durability: OnSync",
    ].join("\n");
    member = new MemberProcess({ name: "a", root, lease: "15s", more });
    member.startSidecar();
    containers = [new MasterContainer(member), member, new WatchdogContainer(member)];
    master = await member.masterUrl();
    roleVersion = Number((await member.status())?.["roleVersion"]);
  });

  afterAll(async () => {
    for (const each of containers) await each.end();
    rmSync(root, { recursive: true, force: true, maxRetries: 20, retryDelay: 50 });
  });

  const openFiles = (): number => readdirSync(`/proc/${member.pid}/fd`).length;
  const cells = Object.entries(sockets)
    .filter(([socket]) => (socket === "HTTPS") === isTls)
    .flatMap(([socket, targetOf]) => names.map((name) => ({ socket, name, targetOf })));

  podTest.each(cells)("works while a stranger at $socket $name", async ({ name, targetOf }) => {
    const target: Target = targetOf(member);
    // Connections of the test before may still wait for their turn.
    const before = openFiles();
    await during(name, target, async () => {
      await put(master, "key", "value");
      const port = remotePort(member);
      expect(await probe(port, "/livez", isTls)).toBe(200);
      expect(await probe(port, "/metrics", isTls)).toBe(isTls ? 403 : 200);
      await put(master, "key", "value");
      expect(openFiles() - before).toBeLessThan(target.limit + OWN_FILES_MAX);
    });
    expect(await member.status()).toMatchObject({ role: "Primary", roleVersion });
    const peakKb = /VmHWM:\s+(\d+)/.exec(readFileSync(`/proc/${member.pid}/status`, "utf8"))?.[1];
    expect(Number(peakKb) / 1024).toBeLessThan(MEMORY_MB_MAX);
    expect(member.output).not.toMatch(/can't read the status|Reconnected to the watchdog/);
  });
});

test.each(names)("the operator answers its probes while a stranger %s", async (name) => {
  const { registry } = new OperatorMetrics({ depth: () => 0, writes: () => 0, clusters: () => [] });
  const clock = new SystemClock();
  const collect = jest.spyOn(registry, "metrics");
  const startMs = clock.monotonicMs();
  const { server, close } = serveHttp(0, { clock, registry, isReady: () => true });
  try {
    const { port } = server.address() as AddressInfo;
    await during(name, { at: port, limit: 8, request: get("/metrics") }, async () => {
      expect(await probe(port, "/healthz")).toBe(200);
    });
    expect(collect.mock.calls.length).toBeLessThan(2 + (clock.monotonicMs() - startMs) / 1000);
  } finally {
    close();
  }
});
