import { beforeEach, expect, test } from "@jest/globals";
import { SyncEvidence } from "./sync-evidence.ts";

let evidence: SyncEvidence;
let walBytes: number;
/** Of a second database. */
let otherBytes: number;
const tick = (isServing: boolean, isOpening = false): void =>
  evidence.tick({
    walBytes: new Map([
      ["/db", walBytes],
      ["/other", otherBytes],
    ]),
    isServing,
    isOpening,
  });
const began = (name: string): (() => void) => evidence.began("/db", name);

beforeEach(() => {
  evidence = new SyncEvidence();
  walBytes = 0;
  otherBytes = 0;
  tick(false);
});

function pass(seconds: number, second: (index: number) => void = () => undefined): void {
  for (let index = 0; index < seconds; index++) {
    second(index);
    tick(true);
  }
}

test("a master that serves without a sync runs without the library", () => {
  pass(9);
  expect(evidence.protection).toBe("MasterStarting");
  pass(1);
  expect(evidence.protection).toBe("LibraryNotLoaded");
  began("MANIFEST-000001")();
  expect(evidence.protection).toBe("OnSync");
  evidence.restart();
  expect(evidence.protection).toBe("MasterStarting");
});

test("a master that writes without a sync runs without the library, even if it seems to start", () => {
  for (let second = 0; second < 10; second++) {
    walBytes += 100;
    tick(true, true);
  }
  expect(evidence.protection).toBe("LibraryNotLoaded");
});

test("a master whose WAL grows without syncs is not protected", () => {
  began("MANIFEST-000001")();
  pass(100);
  expect(evidence.protection).toBe("OnSync");
  pass(20, (index) => {
    walBytes += 100;
    // RocksDB syncs a WAL when it starts the next one.
    if (index % 9 === 0) began("000012.log")();
  });
  expect(evidence.protection).toBe("NeverSyncs");
  pass(3, () => {
    walBytes += 100;
    began("000012.log")();
  });
  expect(evidence.protection).toBe("OnSync");
});

test("a write without a sync proves nothing yet", () => {
  began("MANIFEST-000001")();
  pass(1, () => (walBytes += 100));
  expect(evidence.protection).toBe("NoSyncYet");
  pass(1, () => {
    walBytes += 100;
    began("000012.log")();
  });
  expect(evidence.protection).toBe("OnSync");
});

test("the last writes of the run before prove nothing, and a late sync counts", () => {
  began("MANIFEST-000001")();
  evidence.restart();
  began("MANIFEST-000002")();
  pass(1, () => (walBytes += 100));
  expect(evidence.protection).toBe("OnSync");
  pass(1, () => (walBytes += 100));
  expect(evidence.protection).toBe("NoSyncYet");
  pass(1, () => began("000012.log")());
  expect(evidence.protection).toBe("OnSync");
});

test("a sync that waits for a slow bucket counts in every second", () => {
  began("MANIFEST-000001")();
  const end = began("000012.log");
  pass(20, () => (walBytes += 100));
  expect(evidence.protection).toBe("OnSync");
  end();
});

test("a process that writes its own database without the library is not protected", () => {
  began("MANIFEST-000001")();
  pass(20, () => {
    walBytes += 100;
    began("000012.log")();
  });
  expect(evidence.protection).toBe("OnSync");
  pass(10, () => {
    otherBytes += 100;
    began("000012.log")();
  });
  expect(evidence.protection).toBe("LibraryNotLoaded");
  evidence.began("/other", "MANIFEST-000001")();
  expect(evidence.protection).toBe("OnSync");
});

test("a WAL directory doesn't hide a second database that is not protected", () => {
  began("MANIFEST-000001")();
  pass(10, () => {
    walBytes += 100;
    otherBytes += 100;
    evidence.began("/wal", "000012.log")();
    evidence.began("/wal", "")();
  });
  expect(evidence.protection).toBe("LibraryNotLoaded");
});
