import { createHash, randomBytes } from "node:crypto";
import { existsSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { beforeEach, expect, jest, test } from "@jest/globals";
import { variants } from "../tools/all-tests.ts";
import { laterVersion } from "../../sidecar/src/tools/cli/testing/later-version.ts";
import { BucketFolder, type DamageKind } from "./damaged-bucket.ts";
import { differingFiles, put, untilSameFiles } from "./key-value.ts";
import { MemberProcess } from "./member-process.ts";
import { TestCluster } from "./test-cluster.ts";

jest.setTimeout(300_000);

const cluster = new TestCluster();

let bucket: BucketFolder;

beforeEach(() => {
  bucket = new BucketFolder(join(cluster.root, "bucket"));
});

/**
 * Starts a primary whose bucket contains tables, snapshots and newer log entries, and leaves a
 * stopped standby that has only replayed the first rows.
 */
async function primaryAndOldStandby(): Promise<{
  readonly alpha: MemberProcess;
  readonly beta: MemberProcess;
  readonly url: string;
}> {
  const alpha = cluster.member("alpha");
  const beta = cluster.member("beta");
  alpha.startKeyValueMaster();
  const first = await alpha.masterUrl();
  for (let row = 0; row < 5; row += 1) await put(first, `first${row}`, "1");
  beta.startKeyValueMaster();
  await beta.untilRole("Standby");
  await beta.stop();
  await alpha.stop();
  alpha.startKeyValueMaster();
  const second = await alpha.masterUrl();
  await put(second, "second", "2");
  expect(await alpha.cli("checkpoint")).toMatchObject({ code: 0 });
  for (let row = 0; row < 3; row += 1) await put(second, `behind${row}`, "3");
  return { alpha, beta, url: second };
}

function slotOf(key: string): number {
  return Number(key.slice(-20));
}

/** The first entry with rows that is newer than every snapshot and `slot`. It is not the last one. */
async function entryAfterSnapshots(alpha: MemberProcess, slot = -1): Promise<string> {
  const newest = Math.max(
    slot,
    slotOf((bucket.keys("snapshots").at(-1) ?? "").replace(".json", "")),
  );
  const listed = await alpha.cli("log", "list", "--from", String(newest + 1), "-o", "json");
  const entries = JSON.parse(listed.out) as { slot: number; sequences: unknown[] }[];
  const wal = entries.filter(({ sequences }) => sequences.length > 0);
  expect(wal.length).toBeGreaterThan(1);
  return `log/${String(wal[0]?.slot).padStart(20, "0")}`;
}

interface Expected {
  readonly reason: string;
  readonly code: string;
}

/**
 * Damages an object that the standby needs, checks `run`, `status`, `restore` and `verify`, then
 * repairs the object and resumes the standby.
 */
async function expectHalt(
  key: string,
  kind: DamageKind,
  { reason, code }: Expected,
): Promise<void> {
  const [alpha, beta] = cluster.members;
  if (alpha === undefined || beta === undefined) throw new Error("The cluster has no two members");
  const putBack = bucket.damage(key, kind);
  beta.startKeyValueMaster();
  await beta.untilRole("Halted");
  const shown = await beta.cli("status");
  const halted = new RegExp(`^HALTED +${reason}: .*${key}`, "m");
  expect(shown).toMatchObject({ code: 3, out: expect.stringMatching(halted) });
  expect(shown.out).toMatch(
    /^ +what to do: .*[Rr]estore (the missing object|it) from .*resume\.$/m,
  );

  const target = join(cluster.root, `restored-${kind}`);
  const restored = await alpha.cli("restore", "--to", target);
  expect(restored).toMatchObject({ code: 5, err: expect.stringContaining(key) });
  expect(restored.err).toMatch(/^ +what to do: .*([Rr]estore|[Bb]ring) (the object|it)/m);
  expect(restored.err).toContain(`code: ${code} `);
  if (kind !== "missing") expect(restored.err).toMatch(/again/);
  expect(existsSync(join(target, "meta/CURRENT"))).toBe(false);
  expect(await alpha.cli("verify", "--deep")).toMatchObject({
    code: 5,
    out: expect.stringContaining("PROBLEM"),
  });
  // A halted member checks the bucket again from time to time, and is Syncing while it does.
  await beta.untilRole("Halted");
  expect((await alpha.status())?.["role"]).toBe("Primary");

  putBack();
  // Such a halt also ends by itself, which can happen before `resume` arrives.
  const resumed = await beta.cli("resume", "--reason", reason);
  expect(resumed.code === 0 ? "resumed" : resumed.err).toMatch(/^resumed$|code: NotHalted/);
  await beta.untilRole("Standby");
  await untilSameFiles(beta, alpha);
  expect(await alpha.cli("restore", "--to", target)).toMatchObject({ code: 0 });
  await beta.stop();
}

const kinds = ["flipped", "truncated", "missing"] as const;

test("a standby halts at a damaged log entry, and a restore to the slot before it works", async () => {
  const { alpha, url } = await primaryAndOldStandby();
  let seen = -1;
  for (const kind of kinds) {
    const key = await entryAfterSnapshots(alpha, seen);
    const gone = kind === "missing";
    await expectHalt(
      key,
      kind,
      gone
        ? { reason: "LogGap", code: "LogGap" }
        : { reason: "CorruptHistory", code: "EntryCorrupt" },
    );
    seen = slotOf(bucket.keys("log").at(-1) ?? "");
    await put(url, kind, "1");
    await put(url, kind, "2");
  }
  const key = await entryAfterSnapshots(alpha, seen);
  const slot = slotOf(key) - 1;
  bucket.damage(key, "flipped");
  const target = join(cluster.root, "before");
  expect(await alpha.cli("restore", "--to", target, "--slot", String(slot))).toMatchObject({
    code: 0,
    out: expect.stringContaining(`restored to slot ${slot} `),
  });
});

test.each(variants<"flipped" | "missing">(["flipped"], ["missing"]))(
  "a standby halts at a table that is %s and resumes once the table is back",
  async (kind) => {
    await primaryAndOldStandby();
    const [key = ""] = bucket.keys("tables", /\.sst-/);
    const code = kind === "missing" ? "TableMissing" : "TableCorrupt";
    await expectHalt(key, kind, { reason: "CorruptHistory", code });
  },
);

test("a damaged snapshot is reported, and the next older one is used", async () => {
  const { alpha, beta } = await primaryAndOldStandby();
  const key = bucket.keys("snapshots").at(-1) ?? "";
  for (const kind of ["flipped", "truncated"] as const) {
    const putBack = bucket.damage(key, kind);
    const target = join(cluster.root, kind);
    const restored = await alpha.cli("restore", "--to", target);
    expect(restored).toMatchObject({
      code: 0,
      err: expect.stringMatching(new RegExp(`${key} .*Using an older snapshot`)),
    });
    expect(differingFiles(join(target, "meta"), alpha.database)).toEqual([]);
    expect(await alpha.cli("verify")).toMatchObject({
      code: 5,
      out: expect.stringContaining(`PROBLEM snapshots/`),
    });
    putBack();
  }
  bucket.damage(key, "flipped");
  rmSync(beta.data, { recursive: true });
  beta.startKeyValueMaster();
  await beta.untilRole("Standby");
  await untilSameFiles(beta, alpha);
  expect(beta.output).toContain("Using an older snapshot");
});

test("a restore names a damaged MANIFEST and takes its bytes from the log", async () => {
  const { alpha, url } = await primaryAndOldStandby();
  // A MANIFEST is stored by itself only once 16 MiB of log have followed its start.
  for (let row = 0; row < 40; row += 1) {
    await put(url, `large${row}`, randomBytes(512 * 1024).toString("base64"));
  }
  expect(await alpha.cli("checkpoint")).toMatchObject({ code: 0 });
  const [key = ""] = bucket.keys("tables", /MANIFEST-\d+-/);
  const slots = bucket.keys("snapshots").map((name) => slotOf(name.replace(".json", "")));
  const shown = await Promise.all(
    slots.map((slot) => alpha.cli("snapshot", "show", String(slot), "-o", "json")),
  );
  const slot = slots.find((_, index) => shown[index]?.out.includes(key));
  expect([key, slot]).toEqual([expect.stringMatching(/^tables/), expect.any(Number)]);
  for (const kind of kinds) {
    const putBack = bucket.damage(key, kind);
    const to = join(cluster.root, kind);
    const restored = await alpha.cli("restore", "--to", to, "--slot", String(slot));
    expect(restored).toMatchObject({ code: 0, err: expect.stringContaining(key) });
    expect(existsSync(join(to, "meta/CURRENT"))).toBe(true);
    putBack();
  }
});

test("a member halts at log entries and buckets that a later release has written", async () => {
  const alpha = cluster.member("alpha");
  alpha.startKeyValueMaster();
  await alpha.untilRole("Primary");
  await alpha.stop();
  const last = bucket.keys("log").at(-1) ?? "";
  const next = bucket.file(`log/${String(slotOf(last) + 1).padStart(20, "0")}`);
  const bytes = readFileSync(bucket.file(last));
  bytes.writeUInt16LE(2, 4);
  createHash("sha256")
    .update(bytes.subarray(0, -32))
    .digest()
    .copy(bytes, bytes.length - 32);
  writeFileSync(next, bytes);
  alpha.startKeyValueMaster();
  await alpha.untilRole("Halted");
  expect(await alpha.cli("status")).toMatchObject({
    code: 3,
    out: expect.stringMatching(/^HALTED +FormatTooNew: [^]*what to do: Upgrade this member\./m),
  });
  rmSync(next);
  expect(await alpha.cli("resume", "--reason", "FormatTooNew")).toMatchObject({ code: 0 });
  await alpha.untilRole("Primary");
  await alpha.stop();

  const file = bucket.file("cluster.json");
  const known = readFileSync(file, "utf8");
  writeFileSync(file, laterVersion.cluster());
  for (const args of [["restore", "--to", join(cluster.root, "restored")], ["verify"]]) {
    expect(await alpha.cli(...args)).toMatchObject({
      code: 1,
      err: expect.stringMatching(
        /has version 3 of the cluster format, .* up to 2\.\n +what to do: Upgrade MetaMaster/,
      ),
    });
  }
  // The member halts. Once a later release runs in its place (here: the old file is back), it
  // continues without `resume`.
  alpha.startKeyValueMaster();
  await alpha.untilRole("Halted");
  expect(await alpha.cli("status")).toMatchObject({
    code: 3,
    out: expect.stringMatching(/^HALTED +FormatTooNew: [^]*has version 3 of the cluster format/m),
  });
  await alpha.stop();
  writeFileSync(file, known);
  alpha.startKeyValueMaster();
  await alpha.untilRole("Primary");
});
