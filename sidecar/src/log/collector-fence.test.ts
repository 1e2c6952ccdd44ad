import { expect, test } from "@jest/globals";
import { bytesSource } from "../bucket/byte-source.ts";
import { makeRecoveryWriter } from "./claim.ts";
import type { Collector } from "./collector.ts";
import { logKey } from "./format/entry.ts";
import { MutableFileSet } from "./format/mutable-file-set.ts";
import { Primary, graceMs, grow, keys, setUp } from "./testing/collector-harness.ts";
import { CLUSTER, SmallRandom, compression, draft, never } from "./testing/log-harness.ts";

/** Lets `next` append `count` entries to the epoch of `old`, as a successor does, and then claim. */
async function takeOver(old: Primary, next: Primary, count: number): Promise<void> {
  const { bucket, reader } = next.side;
  const fileSet = new MutableFileSet(old.fileSet.state());
  const last = await reader.read(fileSet.position.slot, never);
  const writer = await makeRecoveryWriter(
    { cluster: CLUSTER, writer: { member: "b", nonce: "b".repeat(32) } },
    { bucket, clock: next.clock, random: new SmallRandom(1), compression, onError: () => {} },
  )(last!.header, fileSet.position, never);

  for (let left = count; left > 0; left--) {
    await writer.append(draft(left > 1 ? "heartbeat" : "release"), never);
    fileSet.push((await reader.next(fileSet.position, never))!);
  }
  await next.claim(fileSet.state());
}

const cells = [0, 1, 3].flatMap((entries) =>
  [2, 1000].flatMap((deletesPerRound) =>
    ["intact", "damaged", "lost"]
      // If the bucket loses the only such entry, nothing is left to keep.
      .filter((last) => last !== "lost" || entries !== 1)
      .map((last) => ({ entries, deletesPerRound, last })),
  ),
);

test.each(cells)(
  "a primary that was paused with its clock stays fenced after a trim: %j",
  async ({ entries, deletesPerRound, last }) => {
    const { store, clock, primary: old } = setUp();
    await old.claim();
    await grow(old);
    const next = new Primary(store, clock, "b");
    await takeOver(old, next, entries);
    const claim = next.writer.position.slot;
    await grow(next);
    if (last === "lost") await store.delete(logKey(claim - 1), {});
    if (last === "damaged") {
      await store.put(logKey(claim - 1), bytesSource(Buffer.from("damaged")), {});
    }

    // The second collector repeats the deletes, as the next primary does.
    for (const collector of [1, 2].map(() => next.collector({ deletesPerRound }))) {
      for (let round = 0; round < 30; round++) {
        await collector.runRound(never);
        clock.spend(graceMs);
      }
    }

    await expect(old.append(draft("heartbeat"))).rejects.toMatchObject({ kind: "fenced" });
    // Nothing shows who wrote a damaged entry, so it stays too.
    const before = Math.max(entries, Number(last === "damaged"));
    const kept = Array.from({ length: before + 1 }, (_, index) => claim - before + index).filter(
      (slot) => last !== "lost" || slot !== claim - 1,
    );
    const left = keys(store, "log/").filter((key) => key <= logKey(claim + 1));
    expect(left).toEqual([0, ...kept].map((slot) => logKey(slot)));
  },
);

test.each([2, 1000])(
  "of an uploaded backlog only the first entry stays, also if collectors change, with %i deletes per round",
  async (deletesPerRound) => {
    const { store, clock, primary: old } = setUp();
    await old.claim();
    await grow(old);
    const next = new Primary(store, clock, "b");
    await takeOver(old, next, 20);
    const claim = next.writer.position.slot;
    await grow(next);
    const left = (): string[] => keys(store, "log/").filter((key) => key <= logKey(claim + 1));
    const collect = async (collector: Collector): Promise<void> => {
      for (let round = 0; round < 40; round++) {
        await collector.runRound(never);
        clock.spend(graceMs);
      }
    };

    // No later trim records this one as executed, so the second collector repeats it.
    await collect(next.collector({ deletesPerRound }));
    const second = next.collector({ deletesPerRound });
    await collect(second);
    expect(left()).toHaveLength(22);

    await grow(next);
    await collect(second);
    await collect(next.collector({ deletesPerRound }));
    expect(left()).toEqual([0, claim - 20, claim - 1, claim].map((slot) => logKey(slot)));
    await expect(old.append(draft("heartbeat"))).rejects.toMatchObject({ kind: "fenced" });
  },
);
