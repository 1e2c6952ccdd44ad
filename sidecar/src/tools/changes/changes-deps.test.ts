import { expect, test } from "@jest/globals";
import { MIB, logKey, segmentKey } from "../../log/format/entry.ts";
import { SEGMENT_SLOTS } from "../../log/segments.ts";
import { never } from "../../log/testing/log-harness.ts";
import { historyOf } from "../../runtime/app/open-history.ts";
import type { Store } from "../../runtime/app/store.ts";
import { openSystem } from "../../runtime/app/system.ts";
import type { Change } from "./change.ts";
import { changesDeps } from "./changes-deps.ts";
import { readChanges } from "./read-changes.ts";
import { brief, put, WrittenLog } from "./testing/written-log.ts";

test("the change stream reads a segment instead of its entries, and has the same changes", async () => {
  const log = await WrittenLog.create();
  for (let slot = 2; slot < 2 * SEGMENT_SLOTS + 5; slot++) {
    await log.write(log.batch(2, slot - 1, [put(`k${slot}`)]));
  }
  const expected = brief(await log.read());
  const keys = Array.from({ length: SEGMENT_SLOTS }, (_, index) => logKey(SEGMENT_SLOTS + index));
  const entries = await Promise.all(keys.map((key) => log.store.get(key, { maxBytes: MIB })));
  log.store.poke(segmentKey(SEGMENT_SLOTS), Buffer.concat(entries.map((bytes) => bytes!)));
  log.bucket.calls.length = 0;

  const { reader, logger, progress } = log.deps.replica;
  const system = openSystem();
  const store: Partial<Store> = { retrying: log.bucket };
  const history = historyOf(store as Store, reader.cluster, system, logger);
  const deps = changesDeps(history, { system, logger, progress });
  const changes: Change[] = [];
  for await (const batch of readChanges(deps, { start: { kind: "oldest" } }, never)) {
    changes.push(...batch);
  }
  expect(brief(changes)).toEqual(expected);
  expect(log.bucket.calls).not.toContain(`get ${logKey(2 * SEGMENT_SLOTS - 2)}`);
});
