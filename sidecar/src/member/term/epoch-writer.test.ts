import { expect, test } from "@jest/globals";
import { SystemClock } from "../../base/system/system-clock.ts";
import { EpochWriter } from "./epoch-writer.ts";
import { memoryClaim, MemoryLog } from "../testing/memory-log.ts";

const signal = new AbortController().signal;
const wal = { kind: "wal", operations: [], sequences: [], more: false } as const;

test("no entry follows a release, not even one appended while it is in flight", async () => {
  const clock = new SystemClock();
  const log = new MemoryLog(clock);
  log.latencyMs = 1;
  const claimed = await memoryClaim(log, { member: "a", nonce: "n" }, clock)(
    { slot: -1, chain: "" },
    1,
    signal,
  );
  if (claimed.outcome === "lost") throw new Error("lost");
  const durable: string[] = [];
  const writer = new EpochWriter(claimed.writer, ({ kind }) => durable.push(kind));
  const before = writer.append(wal, signal);
  const release = writer.release("b", 5000, signal);
  const heartbeat = writer.append({ ...wal, kind: "heartbeat" }, signal);
  await expect(heartbeat).rejects.toMatchObject({ code: "TermEnded", kind: "fenced" });
  await Promise.all([before, release]);
  await expect(writer.append(wal, signal)).rejects.toMatchObject({ code: "TermEnded" });
  expect(log.entries.map(({ header }) => header.kind)).toEqual(["claim", "wal", "release"]);
  expect(log.last?.operations).toEqual([{ type: "handover", to: "b", untilMs: 5000 }]);
  expect(durable).toEqual(["wal"]);
  expect(writer).toMatchObject({
    epoch: 1,
    released: true,
    fenced: undefined,
    position: log.last?.position,
  });
});
