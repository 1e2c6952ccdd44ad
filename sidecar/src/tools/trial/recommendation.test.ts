import { describe, expect, test } from "@jest/globals";
import { proxiesFor, recommend, type Behavior } from "./recommendation.ts";
import { inspection } from "../../runtime/durability/testing/inspection.ts";

const file = (path: string, changes = 20) => ({ path, changes });
const port = { host: "0.0.0.0", port: 8080, hasClients: true };
const synced: Behavior = {
  files: [file("db/*.log")],
  syncs: { reason: "OnSync", files: [] },
  syncedLate: [],
  inspection: inspection(),
  unprotected: [],
  barriers: 0,
  ports: [port],
  unixClients: [],
};
const neverSyncs = (path: string) => ({ syncs: { reason: "NeverSyncs", files: [path] } }) as const;
const unsynced = neverSyncs("db/000007.log");
const manual = { inspection: inspection({ manualWalFlush: ["db"] }) };
const elsewhere = { inspection: inspection({ outsideDatabases: ["/var/db"] }) };

const cases: readonly (readonly [string, Partial<Behavior>, string | undefined, RegExp?])[] = [
  ["syncs its WAL", {}, "OnSync"],
  ["syncs a WAL that it flushes itself", manual, "OnSync"],
  ["syncs, and has no port", { ports: [] }, "OnSync"],
  ["never syncs", unsynced, "OnReply"],
  ["syncs on a timer", { syncedLate: ["db/000007.log"] }, "OnReply"],
  ["has no proof of its syncs", { syncs: { reason: "NoSyncYet", files: ["id"] } }, "OnReply"],
  ["is statically linked", { syncs: { reason: "LibraryNotLoaded", files: [] } }, "OnReply"],
  ["calls the barrier", { ...unsynced, barriers: 20 }, "Async"],
  ["calls the barrier rarely", { ...unsynced, barriers: 3 }, "OnReply"],
  ["calls the barrier for a database elsewhere", { ...elsewhere, barriers: 20 }, "Async", /\/var/],
  ["fits no mode, but syncs its WAL", { ...neverSyncs("journal"), ...manual }, "OnReply", /manual/],
  ["keeps its WAL in memory", { ...unsynced, ...manual }, "OnReply", /manual_wal/],
  [
    "writes through a mapping",
    { ...unsynced, inspection: inspection({ mapped: ["m"] }) },
    "OnReply",
    /mapping/,
  ],
  ["changes a huge file", { unprotected: [{ path: "f", reason: "TooLarge" }] }, "OnReply", /large/],
  ["also has a Unix client", { ...unsynced, unixClients: ["/run/s"] }, "OnReply", /\/run\/s/],
  ["has no sync and no port", { ...unsynced, ports: [] }, "Async", /last writes/],
  ["has a database elsewhere", elsewhere, "OnReply", /\/var\/db/],
  ["has no client", { ports: [{ ...port, hasClients: false }] }, undefined],
  ["has changed no file", { files: [] }, undefined],
  ["has changed a file only twice", { files: [file("db/*.log", 2)] }, undefined],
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
