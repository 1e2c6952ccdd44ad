import { once } from "node:events";
import { mkdirSync, readdirSync, rmSync } from "node:fs";
import { get, type IncomingMessage } from "node:http";
import { text } from "node:stream/consumers";
import { afterAll, afterEach, beforeAll, describe, expect, test } from "@jest/globals";
import { changesDeps } from "../changes/changes-deps.ts";
import { openSystem } from "../../runtime/app/system.ts";
import type { Clock } from "../../base/clock.ts";
import { SystemClock } from "../../base/system/system-clock.ts";
import { CLUSTER_KEY, LOG_PREFIX, logKey } from "../../log/format/entry.ts";
import { readChanges } from "../changes/read-changes.ts";
import { deadline, eventually } from "../../replica/testing/replica-world.ts";
import { runCli } from "./cli.ts";
import { StoredCluster } from "./testing/stored-cluster.ts";

// Every reader of the log, with every way in which its history can be replaced, at any moment.

type Objects = ReadonlyMap<string, Uint8Array>;

let cluster: StoredCluster;
let other: StoredCluster;
/** The end of the first history. */
let end: number;
let cursor: string;
const running: Command[] = [];

const upTo = ({ objects }: StoredCluster, slot: number): Objects =>
  new Map([...objects].filter(([key]) => !key.startsWith(LOG_PREFIX) || key <= logKey(slot)));

const histories: Readonly<Record<string, () => Objects>> = {
  "an empty prefix": () => new Map(),
  "a new cluster without a log": () => new Map([[CLUSTER_KEY, other.objects.get(CLUSTER_KEY)!]]),
  "a new cluster with a shorter log": () => upTo(other, end - 1),
  "a new cluster with a log of the same length": () => upTo(other, end),
  "a new cluster with a longer log": () => upTo(other, end + 1),
  "an older copy of the bucket": () => upTo(cluster, end - 1),
};

function store(objects: Objects): void {
  for (const name of readdirSync(cluster.fileOf(""))) {
    rmSync(cluster.fileOf(name), { recursive: true });
  }
  for (const [key, bytes] of objects) cluster.poke(key, bytes);
}

function reset(): void {
  cluster.reset(false);
  mkdirSync(cluster.path("case/backups"));
  store(upTo(cluster, end));
}

beforeAll(async () => {
  cluster = await StoredCluster.create();
  other = await StoredCluster.create("decade");
  end = Math.min(cluster.end.slot, other.end.slot) - 1;
  reset();
  cursor = /--after (\S+)/.exec((await cluster.cli("changes")).text)![1]!;
});
afterEach(() => Promise.all(running.splice(0).map((command) => command.stop())));
afterAll(() => Promise.all([cluster.world.close(), other.world.close()]));

/** A sleep passes at once. */
class FastClock implements Clock {
  sleeps = 0;
  /** Each request to the bucket reads the time. */
  onRead: () => void = () => undefined;
  skippedMs = 0;
  readonly #real = new SystemClock();

  monotonicMs(): number {
    this.onRead();
    return this.#real.monotonicMs() + this.skippedMs;
  }

  wallMs = (): number => this.#real.wallMs();
  after: Clock["after"] = (ms, action) => this.#real.after(ms, action);

  sleep(ms: number, signal?: AbortSignal): Promise<void> {
    this.sleeps++;
    this.skippedMs += ms;
    return this.#real.sleep(1, signal);
  }
}

class Command {
  readonly exited: Promise<number>;
  text = "";
  readonly clock = new FastClock();
  readonly #stop = new AbortController();

  constructor(...args: string[]) {
    const write = (more: string): string => (this.text += more);
    this.exited = runCli(
      [...args, "--set", `backup.bucket.url=file://${cluster.path("case/backups")}`],
      {
        streams: { out: write, err: write, isTerminal: false },
        environment: { METAMASTER_CONFIG: cluster.path("case/metamaster.yaml") },
        system: { ...openSystem(), clock: this.clock },
        signal: AbortSignal.any([this.#stop.signal, deadline()]),
      },
      { onStop: () => undefined, onDefect: () => undefined, exit: () => undefined },
    );
    running.push(this);
  }

  async url(): Promise<string> {
    await eventually(() => this.text.includes("http://"));
    return /http:\S+/.exec(this.text)![0];
  }

  /** It has asked for the next entry so many more times. */
  polls(count: number): Promise<void> {
    const wanted = this.clock.sleeps + count;
    return eventually(() => this.clock.sleeps >= wanted);
  }

  stop(): Promise<number> {
    this.#stop.abort();
    return this.exited;
  }
}

async function subscribe(server: Command): Promise<IncomingMessage> {
  const url = await server.url();
  const authorization = /Bearer \w+/.exec(server.text)![0];
  const options = { agent: false, headers: { authorization, "last-event-id": cursor } };
  const [response] = await once(get(url, options), "response");
  return response as IncomingMessage;
}

const pointOf = (): object => ({ slot: end, cursor, timeMs: 0 });

/** Each starts a reader that waits at the end. `told`: what it reports when it has ended. */
const followers: Readonly<
  Record<string, () => Promise<{ command: Command; told: () => Promise<string> }>>
> = {
  "changes --follow": async () => ending(new Command("changes", "--follow")),
  "changes --follow --summary": async () =>
    ending(new Command("changes", "--after", cursor, "--follow", "--summary", "1m")),
  "the feed of ui and of the kubectl plugin": async () =>
    ending(new Command("ui", `--feed=${JSON.stringify({ after: pointOf() })}`)),
  "changes --listen, and its consumer": async () => {
    const command = new Command("changes", "--listen", "127.0.0.1:0");
    const events = text(await subscribe(command));
    const told = async (): Promise<string> => {
      expect(await command.exited).toBe(1);
      return /^event: failure\ndata: (.*)$/m.exec(await events)?.[1] ?? "";
    };
    return { command, told };
  },
};

function ending(command: Command): { command: Command; told: () => Promise<string> } {
  const told = async (): Promise<string> => {
    expect(await command.exited).toBe(1);
    return command.text;
  };
  return { command, told };
}

/** Each ends by itself. */
const commands: Readonly<Record<string, () => string[]>> = {
  changes: () => ["changes"],
  restore: () => ["restore", "--to", cluster.path("case/restored")],
  "restore --in-place": () => ["restore", "--in-place", "--slot", String(end - 2), "-o", "json"],
  verify: () => ["verify"],
  "backup create": () => ["backup", "create"],
};

/** The slot that a command reports as the last one. */
const endIn = (output: string): number =>
  Number(/(?:slot |backup 1-|"lastSlot": ?)(\d+)/.exec(output)?.[1]);

describe.each(Object.entries(histories))("after a change to %s", (name, history) => {
  describe.each(Object.entries(followers))("%s", (_reader, start) => {
    test.each([
      ["idle", 0],
      ["suspended", 86_400_000],
    ])("ends with an error if it was %s", async (_state, suspendedMs) => {
      reset();
      const { command, told } = await start();
      await command.polls(3);
      const { clock } = command;
      store(history());
      clock.skippedMs += suspendedMs;
      const changedMs = clock.skippedMs;
      expect(await told()).toContain("HistoryReplaced");
      // The keep-alive of the server sleeps on the same clock.
      if (!command.text.includes("http://")) {
        expect(clock.skippedMs - changedMs).toBeLessThanOrEqual(10_500);
      }
    });
  });

  test.each([[[]], [["--follow"]]])("a resumed cursor is refused (%j)", async (more) => {
    reset();
    store(history());
    const command = new Command("changes", "--after", cursor, ...more);
    expect(await command.exited).toBe(1);
    expect(command.text).toContain(history().size === 0 ? "HistoryMissing" : "CursorInvalid");
  });

  test("a server without consumers refuses the next one", async () => {
    reset();
    const server = new Command("changes", "--listen", "127.0.0.1:0");
    await server.url();
    store(history());
    expect((await subscribe(server)).resume().statusCode).toBe(410);
    expect(server.text).not.toContain("Ignoring");
  });

  // A command that has not reached the older copy's end reads that copy correctly.
  if (name.startsWith("an older copy")) return;
  test.each(Object.entries(commands))("a busy %s fails, or has read all", async (_name, args) => {
    const run = async (changeAt: number) => {
      reset();
      const command = new Command(...args());
      let reads = 0;
      command.clock.onRead = () => (++reads === changeAt ? store(history()) : undefined);
      return { code: await command.exited, output: command.text, reads };
    };
    const whole = await run(Infinity);
    expect([whole.code, endIn(whole.output)]).toEqual([0, end]);
    for (const share of [0.3, 0.5, 0.7, 0.9]) {
      const { code, output } = await run(Math.round(share * whole.reads));
      expect([0, 1, 5]).toContain(code);
      if (code === 0) expect(endIn(output)).toBe(end);
    }
  });
});

test.each<[string, () => void]>([
  ["nothing happens", () => undefined],
  ["cluster.json is lost", () => rmSync(cluster.fileOf(CLUSTER_KEY))],
  ["cluster.json is damaged", () => cluster.poke(CLUSTER_KEY, Buffer.from("damaged"))],
  ["the first claim is lost", () => rmSync(cluster.fileOf(logKey(0)))],
])("a reader at the end continues if %s", async (_name, fault) => {
  reset();
  const command = new Command("changes", "--follow", "-o", "json");
  await command.polls(3);
  fault();
  await command.polls(130);
  cluster.poke(logKey(end + 1), cluster.objects.get(logKey(end + 1))!);
  await eventually(() => command.text.includes(`"cursor":"${end + 1}-`));
});

test("at the end of a silent log the checks add less than an eighth to the requests", async () => {
  reset();
  const { history, logger } = await cluster.open("new");
  const bucket = history.store.retrying;
  const clock = new FastClock();
  let requests = 0;
  const read = bucket.get.bind(bucket);
  const head = bucket.head.bind(bucket);
  bucket.get = (key, call) => (requests++, read(key, call));
  bucket.head = (key, call) => (requests++, head(key, call));
  const more = {
    system: { ...openSystem(), clock },
    logger,
    progress: { report: () => undefined },
  };
  const stop = new AbortController();
  const caughtUp = (): void => {
    if (clock.sleeps === 0) requests = 0;
    if (clock.sleeps === 600) stop.abort(new Error("enough"));
  };
  const observer = { started: () => undefined, read: () => undefined, caughtUp };
  const request = { start: { kind: "cursor", cursor } as const, follow: true, observer };
  const follow = async (): Promise<void> => {
    for await (const batch of readChanges(changesDeps(history, more), request, stop.signal)) {
      expect(batch.filter(({ op }) => op !== "resolved")).toEqual([]);
    }
  };
  await expect(follow()).rejects.toThrow("enough");
  expect(requests).toBeLessThan(600 * 1.125);
});
