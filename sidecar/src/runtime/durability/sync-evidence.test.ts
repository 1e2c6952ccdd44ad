import {
  appendFileSync,
  mkdirSync,
  mkdtempSync,
  renameSync,
  rmSync,
  statSync,
  truncateSync,
  utimesSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import { FileChanges } from "./file-changes.ts";
import { SyncEvidence } from "./sync-evidence.ts";

const WAL = "db/000012.log";
const isReplicated = (path: string): boolean => path !== "excluded";

let root: string;
let evidence: SyncEvidence;
let changes: FileChanges;
let seconds: number;

beforeEach(async () => {
  root = mkdtempSync(join(tmpdir(), "mm-evidence-"));
  evidence = new SyncEvidence();
  seconds = 1000;
  changes = new FileChanges({ fs: new NodeFileSystem(), dataDirectory: root, isReplicated });
  await changes.scan();
});

afterEach(() => rmSync(root, { recursive: true }));

function touch(path: string): void {
  utimesSync(join(root, path), ++seconds, seconds);
}

function write(path: string, text = "row"): void {
  mkdirSync(dirname(join(root, path)), { recursive: true });
  appendFileSync(join(root, path), text);
  touch(path);
}

function beginSync(path: string, kind: "File" | "Mapping" = "File"): () => void {
  const { ino: inode } = statSync(join(root, path), { bigint: true });
  return evidence.recordSync({ place: "Replicated", path, kind, inode, pid: 1 });
}

function commit(path: string): void {
  write(path);
  beginSync(path)();
}

async function pass(ticks: number, each?: (index: number) => void, isServing = true) {
  for (let index = 0; index < ticks; index++) {
    each?.(index);
    if (!evidence.takeIsStalled()) {
      evidence.tick({ changes: await changes.scan(), isServing, isOpening: false });
    }
  }
}

/** What the master does each second beside a synced write, and the file that is named. */
const HABITS: Readonly<Record<string, readonly [(index: number) => void, string?]>> = {
  "nothing else": [() => undefined],
  "writes a heap dump": [() => write("heap.hprof", "JAVA PROFILE 1.0.2")],
  "never syncs data with the name of a dump": [() => write("core.1"), "core.1"],
  "syncs a journal": [() => commit("journal")],
  "never syncs a journal": [() => write("journal"), "journal"],
  "syncs a journal only when it rotates it": [
    (index) => (index === 8 ? commit("journal") : write("journal")),
    "journal",
  ],
  "changes a file in place without a sync": [
    (index) => (index === 0 ? commit("pages") : touch("pages")),
    "pages",
  ],
  "never syncs a second database": [() => write("other/000003.log"), "other/000003.log"],
  "writes each row to a new file without a sync": [(index) => write(`rows/${index}`), "rows/9"],
  "never syncs files of its own that are named like blobs": [
    (index) => write(`rows/${index}.blob`),
    "rows/9.blob",
  ],
  "writes each row to a new file and syncs it": [(index) => commit(`rows/${index}`)],
  "replaces a file without a sync": [
    () => {
      write("state.new");
      renameSync(join(root, "state.new"), join(root, "state"));
    },
    "state",
  ],
  "syncs a file and then renames it": [
    () => {
      commit("state.new");
      renameSync(join(root, "state.new"), join(root, "state"));
    },
  ],
  "syncs with syncfs": [
    () => {
      write("journal");
      evidence.recordSync(undefined)();
    },
  ],
  "writes a pid file once": [(index) => index === 0 && write("pid")],
  "creates empty lock files": [(index) => write(`locks/${index}`, "")],
  "writes an excluded file": [() => write("excluded")],
  "lets RocksDB write its own files": [
    (index) =>
      ["db/CURRENT", "db/LOG", "db/MANIFEST-000001", `db/00010${index}.sst`].forEach((n) =>
        write(n),
      ),
  ],
  "lets the sidecar write its own files": [() => write(".metamaster/state")],
};

test.each(Object.entries(HABITS))("a master that syncs its WAL and %s", async (_, [act, named]) => {
  await pass(10, (index) => {
    commit(WAL);
    act(index);
  });
  await pass(100);
  expect(evidence.verdict).toEqual(
    named === undefined
      ? { reason: "OnSync", files: [] }
      : { reason: "NeverSyncs", files: [named] },
  );
});

test("a master that serves without a sync runs without the library", async () => {
  await pass(9, () => write(WAL));
  expect(evidence.verdict.reason).toBe("MasterStarting");
  await pass(1);
  expect(evidence.verdict.reason).toBe("LibraryNotLoaded");
});

test("nothing is proven before a client's write, and not by a marker file", async () => {
  await pass(5, () => commit(WAL), false);
  await pass(5, (index) => index === 2 && commit("marker"));
  expect(evidence.verdict.reason).toBe("NoSyncYet");
  await pass(2, (index) => index === 0 && commit(WAL));
  expect(evidence.verdict.reason).toBe("OnSync");
});

test("a master that never syncs a journal is at no time shown as protected", async () => {
  for (let index = 0; index < 40; index++) {
    await pass(1, () => index % 7 === 0 && [commit(WAL), write("journal")]);
    expect(evidence.verdict.reason).not.toBe("OnSync");
  }
});

test("one change without a sync ends the proof, until the next synced write", async () => {
  await pass(3, () => commit(WAL));
  await pass(50, (index) => index === 3 && write("settings"));
  expect(evidence.verdict).toEqual({ reason: "NoSyncYet", files: ["settings"] });
  await pass(2, () => commit(WAL));
  expect(evidence.verdict.reason).toBe("OnSync");
});

test("a file is cleared after thirty seconds of writes that sync it", async () => {
  await pass(10, () => [commit(WAL), write("journal")]);
  await pass(25, () => commit("journal"));
  expect(evidence.verdict.reason).toBe("NeverSyncs");
  await pass(10, () => commit("journal"));
  expect(evidence.verdict.reason).toBe("OnSync");
});

test("a WAL that RocksDB closes is no change", async () => {
  await pass(3, () => commit(WAL));
  await pass(5);
  write("db/000015.log", "");
  truncateSync(join(root, WAL), 9);
  await pass(5);
  expect(evidence.verdict.reason).toBe("OnSync");
});

test("a sync that waits for a slow bucket doesn't count against the next one", async () => {
  await pass(3, () => [commit(WAL), commit("binlog")]);
  for (const path of [WAL, "binlog"]) write(path);
  const returned = beginSync(WAL);
  await pass(20);
  returned();
  beginSync("binlog")();
  await pass(5);
  expect(evidence.verdict.reason).toBe("OnSync");
});

test("msync proves a write although the file's time stays the same", async () => {
  await pass(1, () => write("mapped"), false);
  await pass(2, () => beginSync("mapped", "Mapping")());
  expect(evidence.verdict.reason).toBe("OnSync");
});

test("a master that syncs a file outside the data directory is not protected", async () => {
  const path = "/elsewhere/journal";
  await pass(5, () => {
    commit(WAL);
    evidence.recordSync({
      place: "Outside",
      path,
      isCertain: true,
      kind: "File",
      inode: 1n,
      pid: 1,
    })();
  });
  expect(evidence.verdict).toEqual({ reason: "WritesOutside", files: [path] });
});
