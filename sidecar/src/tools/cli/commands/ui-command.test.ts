import { rmSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { afterAll, beforeAll, expect, test } from "@jest/globals";
import { changesDeps } from "../../changes/changes-deps.ts";
import { openSystem } from "../../../runtime/app/system.ts";
import { logKey } from "../../../log/format/entry.ts";
import { logFeed } from "../../ui/log-feed.ts";
import { UiSession } from "../../ui/ui-session.ts";
import type { Feed, FeedMessage, FeedRequest } from "../../ui/ui-types.ts";
import { StoredCluster } from "../testing/stored-cluster.ts";

// e2e/ui/page.test.ts tests the page with running members.

interface State {
  readonly oldest?: { readonly slot: number };
  readonly log: { isLive: boolean; error?: string; slot?: number; writes: number };
}

let cluster: StoredCluster;

beforeAll(async () => void (cluster = await StoredCluster.create()));
afterAll(() => cluster.world.close());

const never = (): Promise<never> => new Promise(() => undefined);

/** `lost` ends the first feed, as if its pod was deleted. */
async function follow(isEncrypted: boolean) {
  cluster.reset(isEncrypted);
  const { history, logger } = await cluster.open("new");
  const system = openSystem();
  const { clock } = system;
  const reads: string[] = [];
  const bucket = history.store.retrying;
  const get = bucket.get.bind(bucket);
  bucket.get = async (key, options) => {
    const bytes = await get(key, options);
    if (bytes !== undefined) reads.push(key);
    return bytes;
  };
  const real = logFeed({
    clock,
    open: (progress) => changesDeps(history, { system, logger, progress }),
    storeError: () => undefined,
  });
  const requests: FeedRequest[] = [];
  const lost = new AbortController();
  const feed: Feed = (request, onMessage, signal) =>
    real(request, onMessage, requests.push(request) === 1 ? lost.signal : signal);
  const source = { name: "", place: "", feed, members: never, backups: never, command: () => [] };
  const session = new UiSession({ ...source, undoRefusal: never }, clock);
  const stop = new AbortController();
  const ended = session.follow(0, stop.signal).catch(() => history.store.once.close());
  const until = async (holds: (state: State) => boolean): Promise<State> => {
    for (;;) {
      const state = session.state({ fromMs: undefined, toMs: undefined, barsMax: 100 }) as State;
      if (holds(state)) return state;
      await sleep(20);
    }
  };
  return { until, reads, requests, lost, end: () => (stop.abort(), ended) };
}

test("the timeline of a trimmed, encrypted log reads an entry once, and continues after an error", async () => {
  const { until, reads, requests, lost, end } = await follow(true);
  const state = await until(({ log, oldest }) => log.isLive && oldest !== undefined);
  const oldest = cluster.snapshots[0].position.slot;
  const { text } = await cluster.cli("changes", "--after", String(oldest));
  const writes = text.match(/ put /g)?.length;
  expect(state).toMatchObject({
    oldest: { slot: oldest },
    log: { slot: cluster.end.slot, writes },
  });
  for (let slot = oldest + 2; slot <= cluster.end.slot; slot++) {
    expect(reads.filter((key) => key === logKey(slot))).toHaveLength(1);
  }

  lost.abort(new Error("The pod is gone."));
  const failed = await until(({ log }) => log.error !== undefined);
  expect(failed.log).toMatchObject({ isLive: false, error: "The pod is gone." });
  expect((await until(({ log }) => log.isLive)).log.writes).toBe(writes);
  expect(requests[1]).toMatchObject({ after: { slot: cluster.end.slot } });
  await end();
});

test("the page is no longer live once the prefix is emptied", async () => {
  const { until, requests, end } = await follow(false);
  await until(({ log }) => log.isLive);
  for (const key of cluster.objects.keys()) rmSync(cluster.fileOf(key));
  await until(({ log }) => log.error !== undefined);
  // The next attempt must not clear the error.
  const { log } = await until(() => requests.length === 3);
  expect(log).toMatchObject({ isLive: false, error: expect.stringContaining("it was emptied") });
  await end();
}, 60_000);

test("the plugin gets a part of the log as JSON lines", async () => {
  cluster.reset(false);
  const { slot, chain } = cluster.snapshots[1].position;
  const after = { slot, cursor: `${slot}-${chain.slice(0, 8)}`, timeMs: 0 };
  const request = JSON.stringify({ after, throughSlot: slot + 2 });
  const { code, text } = await cluster.cli("ui", `--feed=${request}`);
  const lines = text.trim().split("\n");
  const spans = lines.flatMap((line) => (JSON.parse(line) as FeedMessage).spans);
  expect([code, ...spans.map(({ before }) => before.slot)]).toEqual([0, slot, slot + 1]);
});
