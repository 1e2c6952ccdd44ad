import { mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { afterAll, beforeAll, expect, test } from "@jest/globals";
import { parse } from "yaml";
import { foundingPermit, MAY_NOT_FOUND } from "../../../../api/src/labels.ts";
import { codeOf } from "../../../../sidecar/src/base/errors.ts";
import { Problems } from "../../../../sidecar/src/base/problems.ts";
import { silent } from "../../../../sidecar/src/base/testing/silent-logger.ts";
import type { MemoryBucket } from "../../../../sidecar/src/bucket/testing/memory-bucket.ts";
import { LocalFolders } from "../../../../sidecar/src/replica/disk/files/local-folders.ts";
import { copiedState } from "../../../../sidecar/src/replica/restore/clone.ts";
import { deadline } from "../../../../sidecar/src/replica/testing/replica-world.ts";
import {
  bootstrapCluster,
  connectBucket,
  storesOf,
} from "../../../../sidecar/src/runtime/app/connect-bucket.ts";
import { layerConfigOf } from "../../../../sidecar/src/runtime/app/layer-config.ts";
import { openSystem } from "../../../../sidecar/src/runtime/app/system.ts";
import type { Wiring } from "../../../../sidecar/src/runtime/app/wiring.ts";
import { parseConfig } from "../../../../sidecar/src/runtime/config/load-config.ts";
import type { CreatedBackup } from "../../../../sidecar/src/tools/backup/create-backup.ts";
import { BackupWorld } from "../../../../sidecar/src/tools/backup/testing/backup-world.ts";
import { sidecarConfig } from "../../objects/sidecar-config.ts";
import { startsFromOwnBackups } from "../../objects/stores/store-access.ts";
import { testCluster } from "../../testing/test-cluster.ts";
import { foundingVerdict, needsBackupCheck } from "./founding-verdict.ts";

// A cluster with backups has lost its bucket and its volumes. Where does the next history begin
// (docs/protocol.md#the-life-of-a-cluster)? The operator's verdict and a member's start run
// together, on folders.

const root = mkdtempSync(join(tmpdir(), "metamaster-origins-"));
const system = openSystem();
const deps = { system, logger: silent, progress: { report: () => undefined } };
/** The backup that a person chose at the first disaster, and the newest one at each. */
const backups = {} as Record<"chosen" | "first" | "second", CreatedBackup>;
let name: string;

function write(path: string, content: Uint8Array | string): void {
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, content);
}

function save(bucket: MemoryBucket, folder: string): void {
  for (const [key, bytes] of bucket.entries()) write(join(root, folder, key), bytes);
}

beforeAll(async () => {
  const old = await BackupWorld.open();
  ({ name } = old.world.cluster);
  backups.chosen = await old.create({ name: "chosen" });
  save(old.target, "other");
  await old.write();
  backups.first = await old.create();
  save(old.target, "first");
  const recovered = await old.recover("cafe");
  backups.second = await recovered.create();
  save(old.target, "second");
  await old.target.delete(old.keys("snapshots/2-")[0]!, {});
  save(old.target, "damaged");
  await Promise.all([old.world.close(), recovered.world.close()]);
});
afterAll(() => rmSync(root, { recursive: true }));

type Disaster = "first" | "second";
type Bootstrap = { readonly type?: string; readonly from?: object };

/** Each setting, and the backup that it selects. */
const settings: Record<string, [(disaster: Disaster) => Bootstrap, ("newest" | "chosen")?]> = {
  New: [() => ({ type: "New" })],
  Adopt: [() => ({ type: "Adopt" })],
  latest: [() => ({ from: { backup: "latest" } }), "newest"],
  "an ID": [() => ({ from: { backup: backups.chosen.id } }), "chosen"],
  "a name": [() => ({ from: { backup: "chosen" } }), "chosen"],
  "a time": [() => ({ from: { time: backups.chosen.time } }), "chosen"],
  "the backups' URL": [(own) => ({ from: { url: `s3://${own}/`, backup: "chosen" } }), "chosen"],
  "another URL": [() => ({ from: { url: "s3://other" } })],
};

interface Start {
  readonly folder: string;
  readonly disaster: Disaster;
  readonly bootstrap: Bootstrap;
  readonly logger?: typeof silent;
}

function configOf({ folder, disaster }: Start, values: object) {
  const all = {
    cluster: name,
    member: "meta-0",
    dataDirectory: `${folder}/data`,
    bucket: { url: `file://${folder}/bucket` },
    backup: { bucket: { url: `s3://${disaster}` } },
    ...values,
  };
  const text = JSON.stringify(all).replaceAll("s3://", `file://${root}/`);
  return parseConfig(text, { file: "f", assignments: [], environment: {} }).config;
}

async function startMember(config: ReturnType<typeof configOf>, isAllowed?: boolean) {
  const layers = layerConfigOf({ config }, "nonce");
  const mayFound = isAllowed === true ? foundingPermit(layers.bootstrapFrom) : MAY_NOT_FOUND;
  const store = { read: async () => ({ record: { mayFound } }) };
  const lease = (isAllowed === undefined ? undefined : { store }) as Wiring["lease"];
  const all = { ...deps, problems: new Problems({ ...system, logger: silent }) };
  const wiring = { ...all, ...storesOf(config, all), config: layers, lease };
  await (await connectBucket(wiring, deadline())).history.store.once.close();
}

async function startPod(start: Start, hasHadCluster: boolean): Promise<void> {
  const backup = { bucket: { url: `s3://${start.disaster}` }, schedule: "@daily" };
  const cluster = testCluster({ backup, bootstrap: start.bootstrap });
  const found = { type: "Backups", newest: backups[start.disaster].id, timeMs: 0 } as const;
  const { state } = foundingVerdict({
    cluster,
    hasHadCluster,
    check: startsFromOwnBackups(cluster.spec) ? undefined : found,
    withData: [],
    silent: [],
    hasLeftovers: false,
    isUpToDate: true,
    nowMs: 0,
  });
  const rendered = parse(sidecarConfig(cluster)) as Record<string, unknown>;
  const { bootstrap, election } = rendered;
  const config = configOf(start, { bootstrap, election, backup: rendered["backup"] });
  await startMember(
    config,
    state === "Allowed" || !(hasHadCluster || needsBackupCheck(cluster.spec)),
  );
}

async function runBootstrap(start: Start, isChosen: boolean, cluster = name): Promise<void> {
  const config = configOf(start, { cluster, bootstrap: start.bootstrap });
  const from = config.bootstrap.from && { ...config.bootstrap.from, member: config.member };
  if (from === undefined) return await startMember(config);
  const request = { config: { ...config, bootstrap: { from } }, isChosen };
  await bootstrapCluster(request, { ...deps, logger: start.logger ?? silent }, deadline());
}

const places: Record<string, (start: Start) => Promise<void>> = {
  "a resource that is kept": (start) => startPod(start, true),
  "a resource that is created again": (start) => startPod(start, false),
  "a plain machine": (start) => runBootstrap(start, false),
};

/** Returns the time of the restored backup, or the code of the refusal. */
async function outcomeOf(start: (folder: string) => Promise<void>, hasFile = false) {
  const folder = mkdtempSync(join(root, "case-"));
  for (const each of ["bucket", "data"]) mkdirSync(join(folder, each));
  if (hasFile) write(join(folder, "data/master.conf"), "port 9000\n");
  try {
    await start(folder);
  } catch (error) {
    expect(readdirSync(join(folder, "bucket"))).not.toContain("cluster.json");
    return codeOf((error as Error).cause ?? error);
  }
  return (await copiedState(system.fs, new LocalFolders(`${folder}/data`))).time;
}

const cells = Object.keys(settings).flatMap((setting) =>
  (["first", "second"] as const).flatMap((disaster) =>
    [false, true].flatMap((hasFile) =>
      Object.keys(places).map((place) => ({ setting, disaster, hasFile, place })),
    ),
  ),
);

test.concurrent.each(cells)(
  "only the newest or a newly chosen backup begins a history: $setting, $disaster disaster, a file on the volume: $hasFile, $place",
  async ({ setting, disaster, hasFile, place }) => {
    const [bootstrapOf, selects] = settings[setting]!;
    const bootstrap = bootstrapOf(disaster);
    const start = (folder: string) => places[place]!({ folder, disaster, bootstrap });
    const ofOwnBackups = {
      newest: backups[disaster].time,
      chosen: disaster === "first" ? backups.chosen.time : "BackupTimelineRefused",
    };
    const lost = place === "a plain machine" ? "HistoryLost" : "ClusterNotFounded";
    const ofEmptyVolume = selects === undefined ? lost : ofOwnBackups[selects];
    expect(await outcomeOf(start, hasFile)).toBe(
      hasFile && bootstrap.from !== undefined ? "AdoptionRefused" : ofEmptyVolume,
    );
  },
);

test.each([
  ["a person who names it in the command", true, undefined],
  ["a copy with another name", false, "trial"],
])("a backup of an earlier timeline is restored for %s", async (_who, isChosen, cluster) => {
  const bootstrap = { from: { backup: "chosen" } };
  const start = (folder: string) =>
    runBootstrap({ folder, disaster: "second", bootstrap }, isChosen, cluster);
  expect(await outcomeOf(start)).toBe(backups.chosen.time);
});

test("an old setting is refused although the newest backup is lost", async () => {
  const backup = { bucket: { url: "s3://damaged" } };
  const bootstrap = { from: { backup: "chosen", member: "meta-0" } };
  const start = (folder: string) => {
    const values = { backup, bootstrap, election: { type: "Lease" } };
    return startMember(configOf({ folder, disaster: "second", bootstrap }, values), true);
  };
  expect(await outcomeOf(start)).toBe("BackupTimelineRefused");
});

test.each([
  ["chosen", true],
  ["latest", false],
])("a setting that selects %s warns of a newer backup: %s", async (backup, warns) => {
  const warnings: string[] = [];
  const logger = { ...silent, warn: (_: object, text: string) => void warnings.push(text) };
  const start = (folder: string) =>
    runBootstrap({ folder, disaster: "first", bootstrap: { from: { backup } }, logger }, false);
  expect(await outcomeOf(start)).toBe(backups[warns ? "chosen" : "first"].time);
  expect(warnings.join().includes(`the newest one is ${backups.first.id}.`)).toBe(warns);
});
