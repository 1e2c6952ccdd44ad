import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "@jest/globals";
import { codeOf, messageOf } from "../../base/errors.ts";
import { FORMAT_VERSIONS, type Format } from "../../base/format-versions.ts";
import type { PeerConnection, PeerNetwork } from "../../base/peer-network.ts";
import { testProblems } from "../../base/testing/test-problems.ts";
import { keyIdOf } from "../../bucket/encryption/object-cipher.ts";
import { makeClaim } from "../../log/claim.ts";
import { decodeCluster, restoreIdentity } from "../../log/cluster-identity.ts";
import { Collector, collectorDefaults } from "../../log/collector.ts";
import { DeletionCheck } from "../../log/deletion-check.ts";
import { HINT_SLOTS, updateEndHint } from "../../log/end-hint.ts";
import { decodeEntry } from "../../log/format/entry-codec.ts";
import { CLUSTER_KEY, END_HINT_KEY, logKey, snapshotKey } from "../../log/format/entry.ts";
import { objectsOf } from "../../log/format/mutable-file-set.ts";
import { decodeSnapshot } from "../../log/format/snapshot.ts";
import { DOUBT_SLOTS } from "../../log/log-reader.ts";
import { compression, header } from "../../log/testing/log-harness.ts";
import { FileTail } from "../../member/tail/file-tail.ts";
import { basePath } from "../../member/tail/tail-base.ts";
import { StandbyPool } from "../../member/successor/standby-pool.ts";
import { LocalFolders } from "../../replica/disk/files/local-folders.ts";
import { decodeState } from "../../replica/disk/local-state.ts";
import { deadline, RecordingLogger } from "../../replica/testing/replica-world.ts";
import { BucketVerifier } from "../../replica/verify/bucket-verifier.ts";
import { openSystem } from "../../runtime/app/system.ts";
import { changesDeps } from "../changes/changes-deps.ts";
import { logFeed } from "../ui/log-feed.ts";
import { later, laterVersion } from "./testing/later-version.ts";
import { StoredCluster } from "./testing/stored-cluster.ts";

// The table of docs/reference/formats.md#versions-of-formats: where a later release has written,
// and who reads it.

let cluster: StoredCluster;
let backupSettings: readonly string[];
beforeAll(async () => void (cluster = await StoredCluster.create()));
afterAll(() => cluster.world.close());

const refusal = (format: Format): string =>
  `has version ${later(format)} of the ${format} format, and this MetaMaster supports versions up to ${FORMAT_VERSIONS[format]}.`;

function filesIn(...folders: string[]): Record<string, string> {
  const files = folders
    .map((folder) => cluster.path(folder))
    .filter((folder) => existsSync(folder))
    .flatMap((folder) => readdirSync(folder, { recursive: true, withFileTypes: true }))
    .filter((entry) => entry.isFile())
    .map(({ parentPath, name }) => join(parentPath, name));
  return Object.fromEntries(files.map((path) => [path, readFileSync(path, "base64")]));
}

/** "ok", or the code and the message. */
const outcomeOf = (work: Promise<unknown>): Promise<string> =>
  work.then(
    () => "ok",
    (error: unknown) => `${codeOf(error)}: ${messageOf(error)}`,
  );

async function command(...args: string[]): Promise<string> {
  const { code, text } = await cluster.cli(...args, ...backupSettings);
  return code === 0 ? "ok" : text;
}

function expectRefused(outcome: string, format: Format, object: string): void {
  for (const part of ["FormatTooNew", object, refusal(format)]) expect(outcome).toContain(part);
}

type Directory = Parameters<StoredCluster["open"]>[0];
/** It opens the bucket before the later release writes, and returns what it does afterwards. */
type Reader = () => Promise<() => Promise<string>>;

async function start(directory: Directory): Promise<void> {
  const { disk } = await cluster.open(directory);
  const reconciled = await disk.reconcile(deadline());
  if (reconciled.state === "Following") {
    const follower = disk.makeFollower(reconciled.fileSet);
    try {
      while ((await follower.poll(deadline())).length > 0);
    } finally {
      await disk.closeFollower();
    }
  }
  await disk.findEnd(cluster.end, deadline());
}

const starts =
  (directory: Directory): Reader =>
  async () =>
  () =>
    outcomeOf(start(directory));

const runs =
  (...args: string[]): Reader =>
  async () =>
  () =>
    command(...args.map((each) => each.replace("DIRECTORY", cluster.path("case/restored"))));

const readers = {
  new: starts("new"),
  standby: starts("standby"),
  stale: starts("stale"),
  formerPrimary: starts("primary"),
  // A member that has read the log to its end before.
  claim: async () => {
    const { history, disk } = await cluster.open("standby");
    const { clock, random } = cluster.world;
    const bucket = history.store.once;
    const deletionCheck = new DeletionCheck({ bucket, clock, cluster: history.cluster });
    const deps = { bucket, clock, random, compression, deletionCheck, onError: () => undefined };
    const claim = makeClaim({ cluster: history.cluster.uid, writer: header().writer }, deps);
    const run = async (): Promise<void> => {
      await disk.findEnd(cluster.end, deadline());
      const { outcome } = await claim(cluster.end, 2, deadline());
      if (outcome === "lost") await history.reader.next(cluster.end, deadline());
    };
    return () => outcomeOf(run());
  },
  collector: async () => {
    const { history, logger } = await cluster.open("standby");
    const [older, newest] = cluster.snapshots;
    const trim = { slot: 1, throughSlot: 1, keys: [snapshotKey(older.position.slot)] };
    const collector = new Collector(
      { ...collectorDefaults, retention: { snapshots: 1, windowMs: 0, gracePeriodMs: 0 } },
      {
        bucket: history.store.retrying,
        clock: cluster.world.clock,
        logger,
        problems: testProblems(logger),
        snapshots: history.snapshots,
        reader: history.reader,
        writer: {
          append: async () => ({ header: header(), position: cluster.end, sentMs: 0, size: 1 }),
        },
        fileSet: () => ({ ...newest, position: cluster.end, trims: [trim] }),
        pinnedKeys: () => [],
      },
    );
    return () => outcomeOf(collector.runRound(deadline()));
  },
  // What a primary checks before it overwrites anything.
  repair: async () => {
    const { history, replica } = await cluster.open("standby");
    const { reader, snapshots, store } = history;
    const claim = { slot: 0, writer: (await reader.read(0, deadline()))!.header.writer };
    const own = [logKey(cluster.end.slot), snapshotKey(cluster.snapshots[1].position.slot)];
    const needed = [...own.map((key) => ({ key, size: 1 })), table()];
    const verifier = new BucketVerifier(
      { intervalMs: 1 },
      { random: cluster.world.random, replica, snapshots },
    );
    const run = async (): Promise<void> => {
      expect(await restoreIdentity(store.retrying, reader, claim, deadline())).toBe(false);
      const listed = needed.map((object) => ({ ...object, modifiedMs: 0 }));
      await verifier.check(listed, deadline());
      expect([...verifier.problems]).toEqual([]);
      await updateEndHint(store.retrying, HINT_SLOTS, deadline());
    };
    return () => outcomeOf(run());
  },
  restore: runs("restore", "--to", "DIRECTORY"),
  verify: runs("verify", "--deep"),
  changes: runs("changes", "--since", "1h"),
  backup: runs("backup", "create"),
  ui: async () => {
    const { history, logger } = await cluster.open("new");
    const system = openSystem();
    const feed = logFeed({
      clock: system.clock,
      open: (progress) => changesDeps(history, { system, logger, progress }),
      storeError: () => undefined,
    });
    const after = { slot: -1, cursor: "", timeMs: 0 };
    const request = { after, throughSlot: cluster.end.slot + 1 };
    return () => outcomeOf(feed(request, () => undefined, deadline()));
  },
} satisfies Record<string, Reader>;

type ReaderName = keyof typeof readers;

function table(): { key: string; size: number; sha256: string } {
  const tables = [...cluster.snapshots[1].files.values()].filter(({ kind }) => kind === "table");
  return tables.flatMap(objectsOf)[0]!;
}

interface Place {
  readonly key: () => string;
  /** Without one, the object can be later only in its encryption. */
  readonly format?: Format;
  /** They don't need the object, and continue. All others refuse it. */
  readonly unreadBy: readonly ReaderName[];
}

const entryAt = (ahead: number, ...unreadBy: ReaderName[]): Place => ({
  key: () => logKey(cluster.end.slot + ahead),
  format: "entry",
  unreadBy: ["collector", ...unreadBy],
});
const snapshotAt = (slot: () => number, ...unreadBy: ReaderName[]): Place => ({
  key: () => snapshotKey(slot()),
  format: "snapshot",
  unreadBy,
});
const MEMBERS = ["new", "standby", "stale", "formerPrimary", "claim"] as const;

const places: Readonly<Record<string, Place>> = {
  // The repair ends the term, and the collector with it.
  "cluster.json": { key: () => CLUSTER_KEY, format: "cluster", unreadBy: ["collector"] },
  "the last entry": entryAt(0),
  "the next entry": entryAt(1, "repair"),
  "an entry after a hole": entryAt(5, "repair"),
  "an entry far ahead": entryAt(3 + DOUBT_SLOTS, "repair"),
  "an older snapshot": snapshotAt(
    () => cluster.snapshots[0].position.slot,
    ...MEMBERS,
    "repair",
    "restore",
    "backup",
  ),
  "the newest snapshot": snapshotAt(() => cluster.snapshots[1].position.slot, "standby", "claim"),
  "a snapshot ahead of the log": snapshotAt(() => cluster.end.slot + 99, "repair"),
  "a table": {
    key: () => table().key,
    unreadBy: ["standby", "formerPrimary", "claim", "collector", "changes", "ui"],
  },
  "the end hint": {
    key: () => END_HINT_KEY,
    unreadBy: ["collector", "restore", "verify", "changes", "backup", "ui"],
  },
};

function reset(isEncrypted = false): void {
  cluster.reset(isEncrypted);
  mkdirSync(cluster.path("case/backups"));
  backupSettings = [
    `--set=backup.bucket.url=file://${cluster.path("case/backups")}`,
    ...(isEncrypted ? [`--set=backup.bucket.encryptionKeysDirectory=${cluster.path("keys")}`] : []),
  ];
}

/** A later encryption keeps the sizes of objects. */
function writeLater(key: string, format: Format): Buffer {
  const size =
    format === "encryption"
      ? statSync(cluster.fileOf(key), { throwIfNoEntry: false })?.size
      : undefined;
  const bytes = Buffer.concat([laterVersion[format]()], size);
  cluster.poke(key, bytes);
  return bytes;
}

const rows = Object.entries(places).flatMap(([where, { format = "encryption" }]) =>
  [...new Set<Format>([format, "encryption"])].map((each) => [where, each] as const),
);

test.each(rows)(
  "%s in a later %s format is refused by name, or not needed",
  async (where, format) => {
    const { unreadBy, ...place } = places[where]!;
    const key = place.key();
    const found: Record<string, string> = {};
    const expected: Record<string, string> = {};
    for (const [name, reader] of Object.entries(readers)) {
      reset(format === "encryption");
      const run = await reader();
      const bytes = writeLater(key, format);
      const stored = (): object => filesIn("case/bucket", "standby", "primary");
      const before = stored();
      const outcome = await run();
      const isRefused = ["FormatTooNew", key, refusal(format)].every((part) =>
        outcome.includes(part),
      );
      found[name] = isRefused ? "refused" : outcome;
      expected[name] = unreadBy.some((each) => each === name) ? "ok" : "refused";
      expect(readFileSync(cluster.fileOf(key))).toEqual(bytes);
      if (isRefused) expect([name, stored()]).toEqual([name, before]);
    }
    expect(found).toEqual(expected);
  },
);

test("no reader deletes an object with a name that only a later release knows", async () => {
  const keys = ["index/1", "later.json", `${logKey(1)}.part`, "snapshots/1.part2", "tables/1/db/2"];
  for (const [name, reader] of Object.entries(readers)) {
    reset();
    for (const key of keys) cluster.poke(key, laterVersion.snapshot());
    if (name !== "ui") expect([name, await (await reader())()]).toEqual([name, "ok"]);
    expect(keys.filter((key) => !existsSync(cluster.fileOf(key)))).toEqual([]);
  }
});

/** Makes the backup `before`, and replaces one of its objects. Returns the key. */
async function writeLaterBackup(format: Format, name: RegExp): Promise<string> {
  reset();
  expect(await command("backup", "create", "--name", "before")).toBe("ok");
  const path = Object.keys(filesIn("case/backups")).find((each) => name.test(each))!;
  writeFileSync(path, laterVersion[format]());
  return path.slice(cluster.path("case/backups/").length);
}

describe("a backup store", () => {
  const commands = [
    ["backup", "create"],
    ["backup", "list"],
    ["backup", "verify"],
    ["backup", "delete", "1-SLOT"],
    ["restore", "--backup", "latest", "--to", "DIRECTORY"],
  ];

  test.each([
    ["cluster", /cluster\.json$/],
    ["snapshot", /snapshots\//],
  ] as const)("with a later %s is refused by name, and stays as it is", async (format, name) => {
    const key = await writeLaterBackup(format, name);
    const before = filesIn("case/backups");
    for (const args of commands) {
      const run = await runs(...args.map((each) => each.replace("SLOT", `${cluster.end.slot}`)))();
      expectRefused(`${args.join(" ")}: ${await run()}`, format, key);
    }
    expect(filesIn("case/backups")).toEqual(before);
  });

  test("with a later named backup keeps it", async () => {
    const key = await writeLaterBackup("snapshot", /names\//);
    expectRefused(await command("backup", "delete", "before"), "snapshot", key);
    // Only a run that expires backups reads the names.
    rmSync(cluster.path("case/backups/expired"));
    expectRefused(await command("backup", "create"), "snapshot", key);
    expect(readFileSync(cluster.path(`case/backups/${key}`))).toEqual(laterVersion.snapshot());
  });

  test("with later backups still restores an earlier one by its name", async () => {
    await writeLaterBackup("snapshot", /snapshots\//);
    expect(await (await runs("restore", "--backup", "before", "--to", "DIRECTORY")())()).toBe("ok");
    // The way back in docs/operations/changes.md#upgrade-metamaster.
    mkdirSync(cluster.path("case/another"));
    const settings = [
      `bucket.url=file://${cluster.path("case/another")}`,
      `bootstrap.from.url=file://${cluster.path("case/backups")}`,
      "bootstrap.from.backup=before",
    ];
    const founded = await cluster.cli("bootstrap", ...settings.map((each) => `--set=${each}`));
    expect(founded).toEqual({ code: 0, text: expect.any(String) });
  });
});

describe.each(["state", "tail"] as const)("a later %s", (format) => {
  function writeLaterFile(): string {
    reset();
    const folders = new LocalFolders(cluster.path("case/stale"));
    const path = format === "tail" ? basePath(folders.tail) : folders.state;
    if (format === "tail") mkdirSync(folders.tail);
    writeFileSync(path, laterVersion[format]());
    return path;
  }

  test("stops a member before it changes anything", async () => {
    const path = writeLaterFile();
    const before = filesIn("case");
    const directory = `--set=dataDirectory=${cluster.path("case/stale")}`;
    const { code, text } = await cluster.cli(
      "run",
      directory,
      "--set=logging.level=Error",
      "--",
      "true",
    );
    expectRefused(text, format, path);
    expect([code, filesIn("case")]).toEqual([1, before]);
  });

  test("is not replaced by the code that replaces a damaged one", async () => {
    const path = writeLaterFile();
    const before = filesIn("case");
    const folders = new LocalFolders(cluster.path("case/stale"));
    const tail = new FileTail(folders, 4096, { ...openSystem(), logger: new RecordingLogger() });
    const { disk } = await cluster.open("stale");
    const work = format === "tail" ? tail.prepare(1) : disk.reconcile(deadline());
    expectRefused(await outcomeOf(work), format, path);
    expect(filesIn("case")).toEqual(before);
  });
});

test("a later cursor is refused by name", async () => {
  reset();
  const cursor = laterVersion.cursor().toString();
  expectRefused(await command("changes", "--after", cursor), "cursor", cursor);
});

test("a primary closes the connections of a later standby, and says why once", async () => {
  const logger = new RecordingLogger();
  const stop = new AbortController();
  let closed = 0;
  const connection: PeerConnection = {
    id: "",
    receive: (receiver) => receiver.message(laterVersion.peer()),
    send: () => undefined,
    trust: () => undefined,
    close: () => void closed++,
  };
  const network: PeerNetwork = {
    endpoint: { address: "", fingerprint: "" },
    accept: (take) => [connection, connection].forEach(take),
    connect: () => Promise.reject(new Error("A primary doesn't connect.")),
  };
  const deps = {
    clock: cluster.world.clock,
    logger,
    network,
    isOfMember: async () => true,
    isProtected: () => false,
    state: () => ({ mayBeCutOff: false, isUploading: false, isBlocked: false }),
    mayRenew: () => true,
    successor: () => undefined,
    mayLeadByGrant: () => false,
    onChange: () => undefined,
    onHello: () => undefined,
  };
  const running = new StandbyPool({ cluster: "", epoch: 1, detectionMs: 1000 }, deps).run(
    stop.signal,
  );
  stop.abort();
  await running;
  expect(closed).toBe(2);
  expect(logger.lines).toMatchObject([
    { level: "warn", message: expect.stringContaining(refusal("peer")) },
  ]);
});

const decoders: readonly (readonly [Format, number, (bytes: Buffer) => unknown])[] = [
  ["cluster", Infinity, (bytes) => decodeCluster(bytes, "url")],
  ["entry", Infinity, (bytes) => decodeEntry(bytes, "key", compression)],
  ["snapshot", Infinity, (bytes) => decodeSnapshot(bytes, "key", compression)],
  ["state", Infinity, (bytes) => decodeState(bytes, "path")],
  ["encryption", 16, (bytes) => keyIdOf(bytes, "key")],
  [
    "tail",
    16,
    (bytes) => {
      const folders = new LocalFolders(cluster.path("flipped"));
      mkdirSync(folders.tail, { recursive: true });
      writeFileSync(basePath(folders.tail), bytes);
      return new FileTail(folders, 4096, { ...openSystem(), logger: new RecordingLogger() }).id();
    },
  ],
];

test.each(decoders)(
  "a flipped bit in a later %s is damage, and no version",
  async (format, length, decode) => {
    const outcome = (bytes: Buffer): Promise<string> => outcomeOf((async () => decode(bytes))());
    const intact = laterVersion[format]();
    expect(await outcome(intact)).toContain(refusal(format));
    for (let bit = 0; bit < 8 * Math.min(length, intact.length); bit++) {
      const flipped = Buffer.from(intact);
      flipped[bit >> 3]! ^= 1 << (bit & 7);
      expect(await outcome(flipped)).toMatch(
        format === "encryption" ? /^ok$/ : /^\w+(Corrupt|Unreadable|Damaged):/,
      );
    }
  },
);
