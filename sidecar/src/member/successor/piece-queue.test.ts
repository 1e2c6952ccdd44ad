import { setImmediate } from "node:timers/promises";
import { expect, test } from "@jest/globals";
import { ManualClock } from "../../base/testing/test-clock.ts";
import type { Operation, Successor } from "../../log/format/entry.ts";
import type { Appended, Draft } from "../../log/log-types.ts";
import { costOf, type Piece } from "../tail/tail.ts";
import type { BacklogConfig } from "./backlog-limit.ts";
import { PieceQueue } from "./piece-queue.ts";

const successor: Successor = {
  member: "b",
  connection: "c".repeat(32),
  detectionMs: 1500,
  tails: { primary: "a".repeat(32), successor: "b".repeat(32), logged: 0, synced: 0 },
};
const empty = { operations: [], sequences: [], more: false };
const signal = new AbortController().signal;

function wal(offset: number, text = "x"): Draft {
  const bytes = Buffer.from(text);
  const sequences = [{ database: "meta", first: String(offset + 9), last: String(offset + 9) }];
  const operations = [{ type: "append" as const, file: "meta/000004.log", offset, bytes }];
  return { kind: "wal", operations, sequences, more: false };
}

/** A queue whose successor is named. The test answers its PUT requests and confirms its pieces. */
function named(config: Partial<BacklogConfig> = {}, bodyBytesTarget?: number) {
  const clock = new ManualClock();
  const puts: { draft: Draft; result: PromiseWithResolvers<Appended> }[] = [];
  const sent: { logged: number; confirm: () => void }[] = [];
  const tail = {
    pieces: [] as Piece[],
    reads: 0,
    capacityBytes: Infinity,
    isBroken: false,
    hangs: false,
  };
  const unreadable: unknown[] = [];
  const writer = { bodyBytesTarget, lastError: undefined as Error | undefined };
  const put = (draft: Draft): Promise<Appended> => {
    const result = Promise.withResolvers<Appended>();
    puts.push({ draft, result });
    return result.promise;
  };
  const read = async (_connection: string, after: number, bytesMax: number) => {
    if (tail.isBroken) throw new Error("bad sector");
    if (tail.hangs) await new Promise(() => {});
    tail.reads++;
    let bytes = 0;
    const pieces = tail.pieces
      .slice(after)
      .filter((piece, index) => (bytes += costOf(piece)) <= bytesMax || index === 0);
    return { last: tail.pieces.length, pieces };
  };
  const queue = new PieceQueue(
    { bodyBytesMax: 1 << 20, maxBytes: 1 << 30, maxAgeMs: Infinity, ...config },
    {
      clock,
      writer,
      append: put,
      tail: { read, trim: () => {} },
      onUnreadable: (error) => unreadable.push(error),
    },
  );

  const append = (draft: Draft) => queue.appendInOrder(draft, put, signal);
  const store = async (index: number): Promise<void> => {
    puts[index]?.result.resolve({} as Appended);
    await setImmediate();
  };
  const begin = () =>
    queue.begin(
      {
        capacityBytes: () => tail.capacityBytes,
        send: (piece, logged, confirm) => {
          tail.pieces.push(piece);
          sent.push({ logged, confirm });
        },
      },
      () => append({ kind: "heartbeat", ...empty }),
    );
  const offer = (draft: Draft, dueInMs = 500) => {
    const durable = Promise.withResolvers<number | undefined>();
    return queue.offer(draft, clock.monotonicMs() + dueInMs, durable) ? durable.promise : undefined;
  };
  const confirmed = async (draft: Draft): Promise<void> => {
    const piece = offer(draft);
    expect(piece).toBeDefined();
    sent.at(-1)?.confirm();
    await piece;
  };
  void append({ kind: "successor", ...empty, successor });
  puts.pop()?.result.resolve({} as Appended);
  const parts = { clock, puts, sent, tail, unreadable, writer, queue };
  return { ...parts, append, offer, begin, confirmed, store };
}

/** The same after the first piece is in the log. Only later PUT requests and pieces are listed. */
async function begun(...given: Parameters<typeof named>) {
  const world = named(...given);
  void world.begin();
  world.sent.pop()?.confirm();
  await setImmediate();
  await world.store(0);
  world.puts.length = 0;
  return world;
}

/** The same with a failing bucket, and with `count` confirmed pieces of 1,000 bytes, 100 ms apart. */
async function inOutage(count: number, config: Partial<BacklogConfig> = {}) {
  const world = await begun({ bodyBytesMax: 20_000, ...config });
  world.writer.lastError = new Error("refused");
  for (let index = 0; index < count; index++) {
    await world.confirmed(wal(1000 * index, String(index % 10).repeat(1000)));
    world.clock.advance(100);
  }
  return world;
}

const logged = (puts: { draft: Draft }[]) =>
  puts.map(({ draft }) => draft.successor?.tails?.logged);

test("writes become pieces only once the log says that both tails have synced one", async () => {
  const { puts, sent, offer, begin, store } = named();
  void begin();
  await setImmediate();
  expect([offer(wal(0)), puts]).toEqual([undefined, []]);
  sent[0]?.confirm();
  await setImmediate();
  expect(offer(wal(0))).toBeUndefined();
  expect(puts[0]?.draft.successor?.tails).toMatchObject({ logged: 1, synced: 1 });
  await store(0);
  expect(offer(wal(0))).toBeDefined();
});

test("no piece is sent once the drop is decided", async () => {
  const { puts, offer, append } = await begun();
  void append({ kind: "successor", ...empty });
  expect([offer(wal(1)), puts[0]?.draft.successor]).toEqual([undefined, undefined]);
});

test("confirmed pieces become one entry when the first of them is due", async () => {
  const { clock, puts, sent, confirmed, store } = await begun();
  for (const [offset, text] of ["a", "b", "c"].entries()) await confirmed(wal(offset, text));
  clock.advance(499);
  expect(puts).toEqual([]);
  clock.advance(1);
  expect(puts.map(({ draft }) => draft)).toMatchObject([
    {
      operations: [{ offset: 0, bytes: Buffer.from("abc") }],
      sequences: [{ first: "9", last: "11" }],
      successor: { tails: { logged: 4, synced: 4 } },
    },
  ]);
  await confirmed(wal(3));
  await store(0);
  await confirmed(wal(4));
  expect(sent.map((each) => each.logged)).toEqual([1, 1, 1, 1, 4]);
});

test("an unconfirmed piece is put after 20 ms, and is durable once the log has it", async () => {
  const { clock, puts, offer, store } = await begun();
  const durable = [0, 1, 2, 3].map((offset) => {
    const piece = offer(wal(offset));
    clock.advance(20);
    return piece;
  });
  await store(0);
  expect(logged(puts)).toEqual([2, 5]);
  await expect(durable[0]).resolves.toBeUndefined();
});

test.each([
  [15, 30],
  [100, 200],
  [450, 400],
])(
  "after tails took %i ms, a piece is late after %i ms, for up to two minutes",
  async (ms, lateMs) => {
    const { clock, puts, sent, queue, offer, store } = await begun();
    const msUntilPut = async (offset: number): Promise<number> => {
      const before = puts.length;
      const sinceMs = clock.monotonicMs();
      void offer(wal(offset));
      while (puts.length === before) clock.advance(1);
      const waitedMs = clock.monotonicMs() - sinceMs;
      await store(before);
      return waitedMs;
    };
    const slow = offer(wal(0));
    clock.advance(ms);
    sent.at(-1)?.confirm();
    await slow;
    queue.flush();
    await store(0);
    expect(await msUntilPut(1)).toBe(lateMs);
    clock.advance(120_000);
    expect(await msUntilPut(2)).toBe(20);
  },
);

test.each(["heartbeat", "checkpoint", "successor", "release", "trim"] as const)(
  "an entry of kind %s follows the whole backlog, and keeps its own time",
  async (kind) => {
    const { clock, puts, append, store } = await inOutage(100);
    const wallTimeMs = clock.wallMs();
    void append({ kind, ...empty });
    clock.advance(60_000);
    for (let index = 0; index < puts.length; index++) await store(index);

    const endsNaming = kind === "successor" || kind === "release";
    expect(logged(puts).slice(-2)).toEqual([101, endsNaming ? undefined : 101]);
    expect(puts.at(-1)?.draft).toMatchObject({ kind, wallTimeMs });
  },
);

test("no piece overtakes an entry with data", async () => {
  const { offer, append, store } = await begun();
  void append(wal(0));
  expect(offer(wal(1))).toBeUndefined();
  await store(0);
  expect(offer(wal(1))).toBeDefined();
});

const object = { key: "tables/1", size: 1, sha256: "0".repeat(64) };

test.each<[string, Operation, boolean]>([
  ["a table", { type: "table", file: "meta/000009.sst", permissions: 0o644, ...object }, true],
  ["a removal", { type: "remove", file: "meta/000004.log" }, true],
  ["an undo", { type: "undo", slot: 1, replaced: 2 }, false],
  ["a MiB", { type: "append", file: "meta/1.log", offset: 0, bytes: Buffer.alloc(1 << 20) }, false],
])("a draft with %s is a piece only if it is a small change of files", async (_, operation, is) => {
  const { queue } = await begun({ bodyBytesMax: 8 << 20 });
  expect(queue.accepts({ kind: "wal", ...empty, operations: [operation] })).toBe(is);
});

test("a backlog is uploaded from the tail, whole and in order, with the times of its pieces", async () => {
  const { clock, puts, tail, queue, store } = await inOutage(500);
  const lastMs = clock.wallMs() - 100;
  expect([puts.length, tail.reads]).toEqual([2, 0]);
  const untilLogged = queue.untilLogged();
  for (let index = 0; index < puts.length; index++) await store(index);
  await untilLogged;

  const operations = puts.flatMap(({ draft }) => draft.operations);
  const text = operations.map((each) => ("bytes" in each ? each.bytes.toString() : "")).join("");
  const written = Array.from({ length: 500 }, (_, index) => String(index % 10).repeat(1000));
  expect(text).toBe(written.join(""));
  const timeOf = (piece = 0): number => lastMs - 100 * (501 - piece);
  expect(puts.map(({ draft }) => draft.wallTimeMs)).toEqual(logged(puts).map(timeOf));
  expect(tail.reads).toBeGreaterThan(40);
});

test("a backlog on a disk that hangs ends the epoch", async () => {
  const { clock, tail, unreadable, queue, store } = await inOutage(100);
  tail.hangs = true;
  queue.flush();
  await store(0);
  clock.advance(30_000);
  await setImmediate();
  expect(unreadable).toMatchObject([{ code: "DeadlineExceeded" }]);
});

test("a backlog that can't be read ends the epoch, and lets no entry follow", async () => {
  const { puts, tail, unreadable, append, store } = await inOutage(100);
  const drop = append({ kind: "successor", ...empty });
  const refused = expect(drop).rejects.toThrow("bad sector");
  tail.isBroken = true;
  await store(0);
  await refused;
  expect([unreadable.length, puts.length]).toEqual([1, 2]);
});

test.each([
  ["the setting for its size", { maxBytes: 50_000 }, Infinity, 38],
  ["the smaller tail", {}, 50_000, 38],
  ["the setting for its age", { maxAgeMs: 10_000 }, Infinity, 100],
])("in an outage, the backlog grows up to %s", async (_, config, capacityBytes, count) => {
  const { clock, queue, tail, puts, confirmed, store } = await inOutage(0, config);
  tail.capacityBytes = capacityBytes;
  const draft = wal(0, "x".repeat(1000));
  let taken = 0;
  for (; queue.hasRoom(draft) && taken < 1000; taken++) {
    await confirmed(draft);
    clock.advance(100);
  }
  expect(taken).toBe(count);
  expect(queue.status?.roomSeconds).toBe(0);

  const untilRoom = queue.untilRoom(draft, signal);
  for (let index = 0; index < puts.length; index++) await store(index);
  await expect(untilRoom).resolves.toBeUndefined();
});

test("while the bucket works, a fast master can't build up a backlog", async () => {
  const { queue, confirmed } = await begun({ bodyBytesMax: 20_000 });
  const draft = wal(0, "x".repeat(1000));
  let taken = 0;
  for (; queue.hasRoom(draft) && taken < 1000; taken++) await confirmed(draft);
  expect(taken).toBeLessThan(20);
});

test("after an outage, even a master that outruns the link writes on, and the backlog shrinks", async () => {
  const { queue, writer, puts, confirmed, store } = await inOutage(500);
  writer.lastError = undefined;
  const draft = wal(0, "x".repeat(1000));
  let uploads = 0;
  for (; queue.hasLargeBacklog && uploads < 1000; uploads++) {
    await store(uploads);
    expect(queue.hasRoom(draft)).toBe(true);
    while (queue.hasRoom(draft)) await confirmed(draft);
  }
  expect(uploads).toBeLessThan(1000);
  expect(puts.length).toBeGreaterThan(uploads);
});

test("the status says how long the room lasts, but only while the bucket lags", async () => {
  const { queue, writer, puts, store } = await inOutage(100, { maxBytes: 1_000_000 });
  const { bytes = 0, roomSeconds = 0, ...rest } = queue.status ?? {};
  expect(rest).toEqual({ maxBytes: 1_000_000, ageSeconds: 10, isUploading: false });
  expect(roomSeconds).toBe(Math.floor((1_000_000 - bytes) / (bytes / 10)));
  writer.lastError = undefined;
  for (let index = 0; index < puts.length; index++) await store(index);
  expect(queue.status).toBeUndefined();
});

test("no piece follows an entry that has failed", async () => {
  const { puts, queue, offer } = await begun();
  const piece = offer(wal(0));
  queue.flush();
  puts[0]?.result.reject(new Error("fenced"));
  await expect(piece).rejects.toThrow("fenced");
  expect(offer(wal(1))).toBeUndefined();
  await expect(queue.untilLogged()).rejects.toThrow("fenced");
});

test("pieces become several entries if one would be too large for the link", async () => {
  const { puts, queue, confirmed, store } = await begun({}, 25_000);
  for (let index = 0; index < 5; index++) await confirmed(wal(index * 10_000, "x".repeat(10_000)));
  queue.flush();
  await store(0);
  expect(logged(puts)).toEqual([3, 5, 6]);
});

test.each([
  ["is overdue", -1, Infinity, 0],
  ["has the longest wal.maxDelay", 60_000, Infinity, 8000],
  ["must not get older than 5 s", 60_000, 5000, 4000],
])("a piece that %s is uploaded in time", async (_, dueInMs, maxAgeMs, waitMs) => {
  const { clock, puts, sent, offer } = await begun({ maxAgeMs });
  const piece = offer(wal(0), dueInMs);
  sent.at(-1)?.confirm();
  await piece;
  clock.advance(waitMs);
  expect(puts).toHaveLength(1);
});

test("an entry can tell the writer of pieces that were synced after it was made", async () => {
  const { clock, puts, confirmed } = await begun();
  await confirmed(wal(1));
  clock.advance(500);
  await confirmed(wal(2));
  expect(puts.map(({ draft }) => draft.lastSyncedPiece?.())).toEqual([3]);
});
