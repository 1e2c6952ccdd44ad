import { describe, expect, test } from "@jest/globals";
import { proxiesFor, recommend, type Behavior } from "./recommendation.ts";

const file = (path: string, unsynced: number, changes = 20) => ({ path, changes, unsynced });
const port = { host: "0.0.0.0", port: 8080, hasClients: true };
const synced: Behavior = {
  files: [file("db/*.log", 0)],
  isLibraryLoaded: true,
  unholdable: [],
  hasManualWalFlush: false,
  outsideDatabases: [],
  barriers: 0,
  ports: [port],
  unixClients: [],
};
const unsynced = { files: [file("db/*.log", 20)] };
const journal = { files: [file("db/*.log", 0), file("journal", 20)] };

const cases: readonly (readonly [string, Partial<Behavior>, string | undefined, RegExp?])[] = [
  ["syncs its WAL", {}, "OnSync"],
  ["syncs late now and then", { files: [file("db/*.log", 2)] }, "OnSync"],
  ["syncs a WAL that it flushes itself", { hasManualWalFlush: true }, "OnSync"],
  ["syncs, and has no port", { ports: [] }, "OnSync"],
  ["never syncs", unsynced, "OnReply"],
  ["syncs on a timer", { files: [file("db/*.log", 12)] }, "OnReply"],
  ["doesn't sync its journal", journal, "OnReply"],
  ["once changes a file without a sync", { files: [...synced.files, file("id", 1, 1)] }, "OnReply"],
  ["is statically linked", { ...unsynced, isLibraryLoaded: false }, "OnReply"],
  ["also uses O_DSYNC", { unholdable: ["redo is open with O_DSYNC"] }, "OnReply"],
  ["calls the barrier", { ...unsynced, barriers: 20 }, "Async"],
  ["calls the barrier rarely", { ...unsynced, barriers: 3 }, "OnReply"],
  ["fits no mode, but syncs its WAL", { ...journal, hasManualWalFlush: true }, "OnSync", /journal/],
  ["keeps its WAL in memory", { ...unsynced, hasManualWalFlush: true }, "OnReply", /manual_wal/],
  ["also has a Unix client", { ...unsynced, unixClients: ["/run/s"] }, "OnReply", /\/run\/s/],
  ["has no sync and no port", { ...unsynced, ports: [] }, "Async", /last writes/],
  ["has a database elsewhere", { outsideDatabases: ["/var/db"] }, "OnSync", /\/var\/db/],
  ["has no client", { ports: [{ ...port, hasClients: false }] }, undefined],
  ["has changed no file", { files: [] }, undefined],
  ["has changed a file only twice", { files: [file("db/*.log", 0, 2)] }, undefined],
];

describe.each(cases)("a master that %s", (_name, differences, durability, risk) => {
  const behavior = { ...synced, ...differences };

  test(`gets ${durability ?? "no recommendation"}`, () => {
    const found = recommend(behavior);
    expect(found?.durability).toBe(durability);
    expect(found?.risks ?? []).toEqual(risk === undefined ? [] : [expect.stringMatching(risk)]);
  });

  test.each(["Async", "OnSync", "OnReply"] as const)("keeps %s if the user sets it", (chosen) => {
    const found = recommend(behavior, chosen);
    expect(found?.durability).toBe(chosen);
    if (durability === undefined || risk !== undefined) expect(found?.risks).not.toEqual([]);
  });
});

test("each port with clients gets a free port that is reachable from the same places", () => {
  const ports = [
    port,
    { ...port, port: 18_080, hasClients: false },
    { ...port, host: "::1", port: 8081 },
    { ...port, host: "127.0.0.1", port: 60_000 },
  ];
  expect(proxiesFor(ports, (each) => each !== 10_000)).toEqual([
    { listen: "*:18081", master: "127.0.0.1:8080" },
    { listen: "[::1]:18082", master: "[::1]:8081" },
    { listen: "127.0.0.1:10001", master: "127.0.0.1:60000" },
  ]);
});
