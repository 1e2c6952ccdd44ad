import { once } from "node:events";
import {
  mkdirSync,
  mkdtempSync,
  openSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
  closeSync,
} from "node:fs";
import { connect, createServer, type Server } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { spawn, type ChildProcess } from "node:child_process";
import type { Duplex } from "node:stream";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import type { Logger } from "../../base/logger.ts";
import { SystemClock } from "../../base/system/system-clock.ts";
import { uptimeHundredths } from "../../base/system/uptime.ts";
import { parseStat } from "../proc/processes.ts";
import { WatchdogClient } from "./watchdog-client.ts";
import { LinuxProcessTable } from "./process-table.ts";
import { DatabaseLockout } from "./database-lockout.ts";
import { Watchdog } from "./watchdog.ts";

// Both sides over a real socket, and a real process that has a LOCK open.

const LONG_MS = 600_000;
const SHORT_MS = 3000;
const clock = new SystemClock();
let root: string;
let path: string;
let socket: string;
let ends: (() => unknown)[];
let errors: string[];
let logged: string[];

const note = (_fields: object, message: string): void => void logged.push(message);
const logger: Logger = { debug: note, info: note, warn: note, error: note };

beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), "mm-watchdog-"));
  path = join(root, "db");
  socket = join(root, "socket");
  mkdirSync(path);
  writeFileSync(join(path, "LOCK"), "");
  ends = [];
  errors = [];
  logged = [];
});

afterEach(async () => {
  // A watchdog that loses its connections still writes to the folder.
  for (const end of ends.toReversed()) await end();
  rmSync(root, { recursive: true, force: true });
});

interface Started {
  readonly watchdog: Watchdog;
  readonly table: LinuxProcessTable;
  readonly lockout: DatabaseLockout;
  readonly hasExited: () => boolean;
  /** Simulates a SIGKILL of its process. */
  readonly kill: () => Promise<void>;
  /** The uptime continues, but timers stand still. */
  readonly suspend: (ms: number) => void;
}

async function start(): Promise<Started> {
  const lockout = new DatabaseLockout(root, []);
  let exited = false;
  let dead = false;
  let suspendedMs = 0;
  const table = new LinuxProcessTable();
  const deps = {
    lockout,
    // A killed process checks nothing. In this test both sides are one process, which is never
    // killed.
    table: Object.assign(table, { openers: openersUnless(() => dead, table) }),
    uptime: () => uptimeHundredths() + suspendedMs / 10,
    logError: (message: string) => void errors.push(message),
    exit: () => void (exited = true),
  };
  const watchdog = new Watchdog(deps);
  const streams: Duplex[] = [];
  const server: Server = createServer((stream) => {
    streams.push(stream);
    watchdog.accept(stream);
  });
  rmSync(socket, { force: true });
  await new Promise<void>((resolve) => server.listen(socket, resolve));
  const kill = async (): Promise<void> => {
    dead = true;
    watchdog.exitWhenIdle();
    for (const stream of streams) stream.destroy();
    await new Promise((resolve) => server.close(resolve));
  };
  ends.push(kill);
  const suspend = (ms: number): void => void (suspendedMs += ms);
  return { watchdog, table, lockout, hasExited: () => exited, kill, suspend };
}

function openersUnless(
  dead: () => boolean,
  table: LinuxProcessTable,
): LinuxProcessTable["openers"] {
  const openers = table.openers.bind(table);
  return (files) => (dead() ? [] : openers(files));
}

function sidecar(): WatchdogClient {
  const client = new WatchdogClient(socket, clock, logger);
  ends.push(() => client.close());
  return client;
}

async function until(what: string, condition: () => boolean): Promise<void> {
  const endMs = performance.now() + 20_000;
  while (!condition()) {
    if (performance.now() > endMs) {
      throw new Error(`timed out waiting until ${what}: ${[...errors, ...logged].join("; ")}`);
    }
    await clock.sleep(10);
  }
}

/** A process that has the LOCK open. */
async function master(): Promise<ChildProcess> {
  const descriptor = openSync(join(path, "LOCK"), "r+");
  const child = spawn("/bin/sh", ["-c", "echo ready; exec sleep 100"], {
    stdio: [descriptor, "pipe", "ignore"],
  });
  closeSync(descriptor);
  ends.push(() => child.kill("SIGKILL"));
  await new Promise((resolve) => child.stdout?.once("data", resolve));
  return child;
}

const isDead = (child: ChildProcess): boolean => child.signalCode === "SIGKILL";
const isPaused = ({ pid }: ChildProcess): boolean =>
  parseStat(readFileSync(`/proc/${pid}/stat`, "latin1"))?.state === "T";
const isLockedOut = (): boolean => statSync(join(path, "LOCK")).isDirectory();

test("the master stays paused from the acknowledged deadline until a later one", async () => {
  await start();
  const client = sidecar();
  expect(client.untilMs).toBe(-Infinity);
  const laterMs = clock.monotonicMs() + LONG_MS;
  client.extend(laterMs);
  await client.untilAcknowledged(laterMs);
  const child = await master();
  const deadlineMs = clock.monotonicMs() + SHORT_MS;
  client.extend(deadlineMs);
  expect(client.untilMs).toBe(deadlineMs);
  expect(isPaused(child)).toBe(false);
  await until("it is paused", () => isPaused(child));
  expect(clock.monotonicMs()).toBeGreaterThan(deadlineMs - 100);
  expect(await client.checkAnswers(20_000)).toBe(true);

  child.kill("SIGCONT");
  await until("it is paused again", () => isPaused(child));
  client.extend(laterMs);
  await until("it continues", () => !isPaused(child));
  expect([isLockedOut(), errors]).toEqual([false, []]);
});

/** Starts a watchdog and a master, and lets the master's deadline pass. */
async function pausedMaster() {
  const started = await start();
  const client = sidecar();
  const laterMs = clock.monotonicMs() + LONG_MS;
  client.extend(laterMs);
  await client.untilAcknowledged(laterMs);
  client.extend(clock.monotonicMs());
  // It opens its database only during the pause.
  const child = await master();
  await until("it is paused", () => isPaused(child));
  return { ...started, client, child };
}

test("a paused master that exits can't open its databases again", async () => {
  const { child } = await pausedMaster();
  child.kill("SIGKILL");
  await until("it is locked out", isLockedOut);
  expect(errors).toEqual([]);
});

test("a paused master is killed when its sidecar is lost", async () => {
  const { client, child } = await pausedMaster();
  client.close();
  await until("it is killed", () => isDead(child));
  expect(isLockedOut()).toBe(true);
});

test("a new watchdog continues a master that it has not paused itself", async () => {
  const child = await master();
  child.kill("SIGSTOP");
  await until("it is paused", () => isPaused(child));
  const client = sidecar();
  client.extend(clock.monotonicMs() + LONG_MS);
  expect(await client.checkAnswers(100)).toBe(false);
  await start();
  await until("it continues", () => !isPaused(child));
  expect(isDead(child)).toBe(false);
});

test("a watchdog that isn't permitted to signal the master tries to kill it, and says that it can't", async () => {
  const { table } = await start();
  const client = sidecar();
  const laterMs = clock.monotonicMs() + LONG_MS;
  client.extend(laterMs);
  await client.untilAcknowledged(laterMs);
  const child = await master();
  const signal = table.signal.bind(table);
  table.signal = () => {
    throw new Error("kill EACCES");
  };
  client.extend(clock.monotonicMs() + SHORT_MS);
  await until("it has tried", () => errors.length > 0);
  const [first] = errors;

  table.signal = signal;
  await until("it is paused", () => isPaused(child));
  expect(first).toMatch(/^Can't kill the master/);
});

test("a watchdog that has stalled reads all waiting deadlines before it pauses", async () => {
  const { suspend } = await start();
  const client = sidecar();
  const firstMs = clock.monotonicMs() + LONG_MS;
  client.extend(firstMs);
  await client.untilAcknowledged(firstMs);
  const child = await master();
  for (let ms = 100; ms <= 2000; ms += 100) client.extend(firstMs + ms);
  client.extend(firstMs + 2 * LONG_MS);
  suspend(2 * LONG_MS);
  await client.untilAcknowledged(firstMs + 2 * LONG_MS);
  await clock.sleep(50);
  expect([isPaused(child), isLockedOut()]).toEqual([false, false]);
});

test("a start waits for no deadline that was taken back", async () => {
  const client = sidecar();
  const laterMs = clock.monotonicMs() + 2 * LONG_MS;
  client.extend(laterMs);
  const acknowledged = client.untilAcknowledged(laterMs);
  client.extend(laterMs - LONG_MS);
  await start();
  await acknowledged;
  expect(client.untilMs).toBe(laterMs - LONG_MS);
});

test("after a suspension that lasts past the deadline the master is paused at once", async () => {
  const { suspend } = await start();
  const client = sidecar();
  const laterMs = clock.monotonicMs() + LONG_MS;
  client.extend(laterMs);
  await client.untilAcknowledged(laterMs);
  const child = await master();
  suspend(LONG_MS);
  await until("it is paused", () => isPaused(child));
  expect(isDead(child)).toBe(false);
});

test("an extended master lives on, and is killed at once when its sidecar is lost", async () => {
  await start();
  const client = sidecar();
  const laterMs = clock.monotonicMs() + LONG_MS;
  client.extend(laterMs);
  await client.untilAcknowledged(laterMs);
  const child = await master();
  const firstMs = clock.monotonicMs() + SHORT_MS;
  client.extend(firstMs);
  client.extend(laterMs + 1);
  await client.untilAcknowledged(laterMs + 1);
  await clock.sleep(firstMs + 200 - clock.monotonicMs());
  expect(isDead(child)).toBe(false);
  client.close();
  await until("it is killed", () => isDead(child));
  expect(isLockedOut()).toBe(true);
});

test("after the sidecar of a stopped master has gone, nothing is touched until a process opens a database", async () => {
  const { watchdog, hasExited } = await start();
  const client = sidecar();
  const deadlineMs = clock.monotonicMs() + LONG_MS;
  client.extend(deadlineMs);
  await client.untilAcknowledged(deadlineMs);
  client.reportMasterStopped();
  expect(client.untilMs).toBe(-Infinity);
  // The next message shows that this one arrived.
  client.extend(deadlineMs);
  client.reportMasterStopped();
  await clock.sleep(300);
  client.close();
  await clock.sleep(300);
  expect(isLockedOut()).toBe(false);
  const child = await master();
  await until("it is killed", () => isDead(child));
  expect(isLockedOut()).toBe(true);
  watchdog.exitWhenIdle();
  await until("it may leave", hasExited);
});

test("a killed watchdog is noticed at once, its last deadline still counts, and a new one takes over", async () => {
  const first = await start();
  const client = sidecar();
  const early = clock.monotonicMs() + LONG_MS;
  client.extend(early);
  await client.untilAcknowledged(early);
  const child = await master();
  await first.kill();
  await until("the loss is logged", () =>
    logged.some((line) => line.includes("Lost the watchdog")),
  );
  expect(client.untilMs).toBe(early);
  client.extend(early + 1000);
  expect(client.untilMs).toBe(early);
  await start();
  await until("the new one acknowledges", () => client.untilMs === early + 1000);
  await clock.sleep(1200);
  expect(isDead(child)).toBe(false);
});

test("a watchdog that starts next to a master kills it unless a sidecar reports, also if one is connected", async () => {
  const child = await master();
  const silent = sidecar();
  await start();
  silent.connect();
  await until("it is killed", () => isDead(child));
  expect(isLockedOut()).toBe(true);
  expect(errors.join()).toContain("its sidecar is dead or silent");
});

test("without an answer no master starts, and the error says what to check", async () => {
  const client = sidecar();
  const deadlineMs = clock.monotonicMs() + LONG_MS;
  client.extend(deadlineMs);
  await expect(client.untilAcknowledged(deadlineMs)).rejects.toMatchObject({
    code: "WatchdogUnavailable",
    message: expect.stringContaining(`no process answers at ${socket}`),
  });
}, 30_000);

test("it is unavailable until it answers, while a message is unanswered, and after it has gone", async () => {
  const client = sidecar();
  expect(client.unavailableReason).toMatchObject({
    message: expect.stringContaining("it has not started yet"),
  });
  const silent: Duplex[] = [];
  const mute = createServer((stream) => void silent.push(stream));
  await new Promise<void>((resolve) => mute.listen(socket, resolve));
  client.reportMasterStopped();
  await until("it is connected", () => silent.length > 0);
  await clock.sleep(100);
  expect(client.unavailableReason).toMatchObject({
    message: expect.stringContaining("it does not answer"),
  });
  // It answers the handshake and is stopped then.
  silent[0]?.write("pid 1\n");
  await until("it has answered", () => client.unavailableReason === undefined);
  await until("a message is unanswered for too long", () => client.unavailableReason !== undefined);
  for (const stream of silent) stream.destroy();
  await new Promise((resolve) => mute.close(resolve));
  await until(
    "it is missed",
    () => client.unavailableReason?.message.includes("it does not answer") === false,
  );
  await start();
  await until("it is back", () => client.unavailableReason === undefined);
});

test("sidecar and watchdog know each other's PID after the handshake, so neither takes the other for the master", async () => {
  const { table } = await start();
  const peers: (number | undefined)[] = [];
  const client = new WatchdogClient(socket, clock, logger, (pid) => void peers.push(pid));
  ends.push(() => client.close());
  await client.handshake();
  expect([table.peer, peers]).toEqual([process.pid, [process.pid]]);
});

test.each([0, 1, 2])(
  "a deadline is acknowledged after %i others could not be sent",
  async (failures) => {
    await start();
    let reads = 0;
    const client = new WatchdogClient(socket, clock, logger, undefined, () => {
      if (++reads <= failures) throw new Error("EMFILE");
      return uptimeHundredths();
    });
    ends.push(() => client.close());
    await client.handshake();

    const deadlineMs = clock.monotonicMs() + LONG_MS;
    for (let left = failures; left >= 0; left--) client.extend(deadlineMs - left);
    await until("the watchdog answers", () => client.untilMs > -Infinity);
    expect(client.untilMs).toBe(deadlineMs);
  },
);

test.each([0, 1, 2])(
  "no connection stays open after %i of them could not send their first deadline",
  async (failures) => {
    const { watchdog, hasExited } = await start();
    let reads = 0;
    const client = new WatchdogClient(socket, clock, logger, undefined, () => {
      if (++reads <= failures) throw new Error("EMFILE");
      return uptimeHundredths();
    });
    ends.push(() => client.close());
    const deadlineMs = clock.monotonicMs() + LONG_MS;
    client.extend(deadlineMs);
    await client.untilAcknowledged(deadlineMs);

    client.close();
    watchdog.exitWhenIdle();
    await until("the watchdog has no connection left, and exits", hasExited);
    expect(reads).toBe(failures + 1);
  },
);

test("the handshake ends soon if there is no watchdog, or a stopped one", async () => {
  const sinceMs = clock.monotonicMs();
  await sidecar().handshake();
  expect(clock.monotonicMs() - sinceMs).toBeLessThan(900);
  const mute = createServer((stream) => void ends.push(() => stream.destroy()));
  ends.push(() => void mute.close());
  await new Promise<void>((resolve) => mute.listen(socket, resolve));
  await sidecar().handshake();
  expect(clock.monotonicMs() - sinceMs).toBeLessThan(20_000);
});

test("an invalid message, or one from another clock, is not acknowledged", async () => {
  const { lockout } = await start();
  const stream = connect(socket);
  await once(stream, "connect");
  ends.push(() => stream.destroy());
  const answers: string[] = [];
  stream.on("data", (bytes: Buffer) => answers.push(bytes.toString()));
  stream.write(`pid ${process.pid}\nuntil 999999999999 at 999999999990\nuntil soon\nstopped\n`);
  await until("the last is answered", () => answers.join("").includes("ok"));
  expect(answers.join("")).toBe(`pid ${process.pid}\nok\n`);
  expect(lockout.holders()).toEqual([]);
});
