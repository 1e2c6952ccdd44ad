import { mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { afterAll, beforeAll, expect, jest, test } from "@jest/globals";
import type { PeerEndpoint } from "../../sidecar/src/base/peer-network.ts";
import { knockFor } from "../../sidecar/src/runtime/peer/knock.ts";
import { SILENT_MAX, UNTRUSTED_MAX } from "../../sidecar/src/runtime/peer/tls-network.ts";
import { ALL_TESTS } from "../tools/all-tests.ts";
import { misbehave, misbehaviors, type MisbehaviorName, type Target } from "../tools/strangers.ts";
import { put } from "./key-value.ts";
import { MemberProcess } from "./member-process.ts";

// All misbehaviors at once at `peer.address`. With METAMASTER_ALL_TESTS each flood lasts longer,
// has a short detection time, and prints what it has cost.

jest.setTimeout(120_000);

const FLOOD_MS = ALL_TESTS ? 20_000 : 0;
const OWN_FILES_MAX = 100;
const MEMORY_MB_MAX = 250;

let root: string;
let primary: MemberProcess;
let standby: MemberProcess;
let master: string;
let endpoint: PeerEndpoint;

beforeAll(async () => {
  root = mkdtempSync(join(tmpdir(), "mm-"));
  const member = (name: string): MemberProcess => {
    const more = [
      `peer: { address: "127.0.0.1:0", node: ${name} }`,
      "barrier: { waitFor: Standby }",
    ];
    const failover = { detection: ALL_TESTS ? "1.5s" : "15s" };
    return new MemberProcess({ name, root, lease: "30s", failover, more: more.join("\n") });
  };
  primary = member("a");
  standby = member("b");
  primary.startKeyValueMaster();
  master = await primary.masterUrl();
  const { out } = await primary.cli("log", "show", "0", "-o", "json");
  endpoint = (JSON.parse(out) as { header: { settings: { peer: PeerEndpoint } } }).header.settings
    .peer;
});

afterAll(async () => {
  for (const each of [standby, primary]) await each.end();
  rmSync(root, { recursive: true, force: true, maxRetries: 20, retryDelay: 50 });
});

/** Strangers come from the standby's own address, so that fairness between addresses can't help. */
async function flood(
  who: Pick<Target, "limit" | "isTls" | "preamble">,
  during: () => Promise<void>,
): Promise<void> {
  const at = Number(endpoint.address.split(":")[1]);
  // Together they still open several times as many connections as the primary keeps.
  const limit = who.limit / 4;
  const target = { ...who, at, limit, from: () => "127.0.0.1", request: "\u0001\0\0\0x" };
  const names = Object.keys(misbehaviors) as MisbehaviorName[];
  const strangers = names.map((name) => misbehave(name, target));
  try {
    await Promise.all(strangers.map(({ begun }) => begun));
    await during();
    await put(master, "key", "value");
    await sleep(FLOOD_MS);
    const openFiles = readdirSync(`/proc/${primary.pid}/fd`).length;
    expect(openFiles).toBeLessThan(SILENT_MAX + UNTRUSTED_MAX + OWN_FILES_MAX);
  } finally {
    for (const { stop } of strangers) stop();
  }
  const answer = await fetch(`${primary.url}/metrics`, { headers: { connection: "close" } });
  const metrics = await answer.text();
  const peakKb = /VmHWM:\s+(\d+)/.exec(readFileSync(`/proc/${primary.pid}/status`, "utf8"))?.[1];
  const cost = metrics.match(
    /^(metamaster_grant_age_max|nodejs_eventloop_lag_max|process_cpu_seconds).*/gm,
  );
  if (ALL_TESTS) console.log(cost, `peak memory: ${peakKb} kB`);
  expect(Number(peakKb) / 1024).toBeLessThan(MEMORY_MB_MAX);
  expect(metrics).toMatch(/^metamaster_grant_age_max_seconds \d/m);
  expect(metrics).toMatch(/^metamaster_successor_drops_total 0$/m);
  expect(metrics).toMatch(/^metamaster_successor_has_tails 1$/m);
  expect(primary.output).not.toMatch(/Refused a connection/);
}

test("a standby becomes the successor while strangers flood the primary", async () => {
  await flood({ limit: SILENT_MAX }, async () => {
    standby.startKeyValueMaster();
    // It connects only after that, and starts slowly next to a flood.
    await standby.untilLogs("passed its conformance check");
    await primary.untilLogs("The successor is b");
  });
  const [status, log] = await Promise.all([primary.cli("status"), primary.cli("log", "list")]);
  expect(status.out).toMatch(/^successor +b, whose disk also makes writes durable$/m);
  expect(log.out).toMatch(/ successor b +a /);
});

const preamble = (): Buffer => knockFor(endpoint.fingerprint);

test("it stays the successor while programs that can read the bucket flood with handshakes", async () => {
  await flood({ limit: UNTRUSTED_MAX, isTls: true, preamble }, () => put(master, "key", "other"));
  expect(await primary.status()).toMatchObject({ role: "Primary", successor: { member: "b" } });
});
