import { setImmediate } from "node:timers/promises";
import { expect, test } from "@jest/globals";
import type { PeerReceiver } from "../../base/peer-network.ts";
import { silent } from "../../base/testing/silent-logger.ts";
import { ManualClock } from "../../base/testing/test-clock.ts";
import { ConnectedPrimary } from "./connected-primary.ts";
import { decodeMessage, encodeMessage, type PeerMessage } from "./peer-messages.ts";
import type { Tail } from "../tail/tail.ts";

const named = { member: "b", connection: "c".repeat(32), detectionMs: 1500 };

function world() {
  const clock = new ManualClock();
  const answers: (string | undefined)[] = [];
  const state = { isReady: true, receiver: undefined as PeerReceiver | undefined };
  const sync = Promise.withResolvers<void>();
  const connection = {
    id: named.connection,
    receive: (receiver: PeerReceiver) => void (state.receiver = receiver),
    send: (bytes: Uint8Array) => {
      const message = decodeMessage(bytes);
      const isUnready = message?.type === "Grant" && message.standby?.isReady === false;
      answers.push(isUnready ? "Grant, but unready" : message?.type);
    },
    trust: () => undefined,
    close: () => void (state.receiver = undefined),
  };
  const tail = { append: () => sync.promise } as unknown as Tail;
  const deps = {
    clock,
    logger: silent,
    downloads: () => ({ slot: 4, receivedBytes: 9 }),
    tail,
    isReady: () => state.isReady,
  };
  const primary = new ConnectedPrimary(connection.id, {
    ...deps,
    capacityBytes: () => 1000,
    onSilent: () => undefined,
    onPing: () => undefined,
    onHangUp: () => undefined,
    onAssertionFailed: () => undefined,
  });
  const resume = (): void => primary.use({ ...connection }, named.detectionMs);
  resume();
  const arrive = (message: PeerMessage): void => state.receiver?.message(encodeMessage(message));
  const oldPing = { type: "Ping", detectionMs: named.detectionMs } as const;
  const ping = (): void =>
    arrive({ ...oldPing, primary: { mayBeCutOff: false, isUploading: false, isBlocked: false } });
  return { clock, oldPing, resume, answers, state, sync, primary, arrive, ping };
}

test.each(["silent", "reset"])(
  "after a %s connection the successor waits for the primary's detection time",
  (how) => {
    const { clock, state, primary, ping } = world();
    ping();
    clock.advance(1000);
    ping();
    if (how === "reset") state.receiver?.closed("reset");
    clock.advance(1499);
    expect([primary.mayRelease(named), primary.silentSinceMs]).toEqual([false, undefined]);
    clock.advance(10);
    expect(primary.mayRelease(named)).toBe(true);
    expect(primary.mayRelease({ ...named, connection: "d".repeat(32) })).toBe(false);
    expect(primary.mayRelease(undefined)).toBe(false);
  },
);

test("a standby that can't take over says so, but keeps granting", () => {
  const { answers, state, ping } = world();
  ping();
  state.isReady = false;
  ping();
  expect(answers).toEqual(["Grant", "Grant, but unready"]);
});

test("it leaves a primary of version 0.4.0 instead, and then never releases", () => {
  const { clock, answers, state, primary, arrive, oldPing } = world();
  arrive(oldPing);
  state.isReady = false;
  arrive(oldPing);
  clock.advance(60_000);
  expect(answers).toEqual(["Grant", "Leave"]);
  expect([primary.mayRelease(named), primary.mayResume]).toEqual([false, false]);
});

test("a ping on a resumed connection takes the right to release away", () => {
  const { clock, primary, ping, resume } = world();
  ping();
  clock.advance(2000);
  resume();
  expect(primary.mayRelease(named)).toBe(true);
  ping();
  expect([primary.mayRelease(named), primary.silentSinceMs]).toEqual([false, undefined]);
});

test("after the seal nothing is granted, and the right to release stays", () => {
  const { clock, answers, primary, ping, resume } = world();
  ping();
  clock.advance(2000);
  primary.seal();
  resume();
  ping();
  expect([answers, primary.mayRelease(named)]).toEqual([["Grant"], true]);
});

test.each([
  [0, ["Grant", "Synced"]],
  [2000, ["Grant"]],
])("a piece whose sync takes %d ms is confirmed unless the primary is silent", async (ms, all) => {
  const { clock, answers, sync, arrive, ping } = world();
  ping();
  arrive({ type: "Piece", piece: { number: 1, bytes: Buffer.from("x") }, logged: 0 });
  await setImmediate();
  expect(answers).toEqual(["Grant"]);
  clock.advance(ms);
  sync.resolve();
  await setImmediate();
  expect(answers).toEqual(all);
});

test("bytes that no member has sent are no message", () => {
  const hello = encodeMessage({ type: "Grant", slot: 4, receivedBytes: 9 }).fill(0);
  for (const bytes of [Buffer.alloc(0), Buffer.alloc(13, 200), hello]) {
    expect(decodeMessage(bytes)).toBeUndefined();
  }
});
