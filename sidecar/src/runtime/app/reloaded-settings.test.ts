import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { OMITTED_DEFAULTS, RELOADED_SETTINGS } from "../../../../api/src/settings.ts";
import { loadConfig, reloadSettings, type LoadedConfig } from "../config/load-config.ts";
import { podTopology } from "../pod/pod-topology.ts";
import { layerConfigOf } from "./layer-config.ts";

const DAY_MS = 86_400_000;
const GOOD = {
  "barrier.maxBacklog": "70MiB",
  "barrier.maxBacklogAge": "10s",
  "wal.maxDelay": "7ms",
  "wal.maxRetained": "17MiB",
  "checkpoint.interval": "7s",
  "checkpoint.walBytes": "7MiB",
  "retention.snapshots": 7,
  "retention.window": "168h",
  "retention.gracePeriod": "8s",
  restoreInPlace: "Allow",
  "failover.restartGrace": "9s",
  "logging.level": "Warn",
};
let folder: string;

beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), "metamaster-settings-"));
  const text =
    "cluster: c\ndataDirectory: data\nbucket: {url: s3://bucket/c}\nsettingsFile: settings";
  writeFileSync(join(folder, "config"), text);
});
afterEach(() => rmSync(folder, { recursive: true }));

function write(settings: object | string): void {
  const text = typeof settings === "string" ? settings : JSON.stringify(settings);
  writeFileSync(join(folder, "settings"), text);
}

async function start(): Promise<LoadedConfig> {
  return await loadConfig({ file: join(folder, "config"), assignments: [], environment: {} });
}

test("the layers of a running member see new settings", async () => {
  const loaded = await start();
  const live = { config: loaded.config };
  const { ship, collector, member } = layerConfigOf(live, "nonce");
  const held = [ship.wal, ship.checkpoint, member.failover, collector];
  write(GOOD);
  live.config = (await reloadSettings(loaded)).config;
  expect(held).toMatchObject([
    { maxDelayMs: 7, maxRetainedBytes: 17 << 20 },
    { intervalMs: 7000, walBytes: 7 << 20 },
    { restartGraceMs: 9000 },
    { intervalMs: 8000, retention: { snapshots: 7, windowMs: 7 * DAY_MS, gracePeriodMs: 8000 } },
  ]);
  expect(live.config.logging.level).toBe("Warn");
});

test("a running member follows restoreInPlace, and forbids while it has no valid value", async () => {
  let loaded = await start();
  expect(loaded.settings?.problem).toContain("refuses a restore in place");
  const live = { config: loaded.config };
  const { member } = layerConfigOf(live, "nonce");
  const seen = [member.restoreInPlace];
  for (const restoreInPlace of ["Maybe", "Allow", "Forbid"]) {
    write({ ...GOOD, restoreInPlace });
    loaded = await reloadSettings(loaded);
    live.config = loaded.config;
    seen.push(member.restoreInPlace);
  }
  expect(seen).toEqual(["Forbid", "Forbid", "Allow", "Forbid"]);
});

test("the limits of the backlog return to their defaults once the file leaves them out", async () => {
  write(GOOD);
  const loaded = await start();
  const live = { config: loaded.config };
  const { pieces } = layerConfigOf(live, "nonce").member.successor;
  expect([pieces.maxBytes, pieces.maxAgeMs]).toEqual([70 << 20, 10_000]);

  write({ ...GOOD, "barrier.maxBacklog": undefined, "barrier.maxBacklogAge": undefined });
  const reloaded = await reloadSettings(loaded);
  live.config = reloaded.config;
  expect([pieces.maxBytes, pieces.maxAgeMs]).toEqual([1 << 30, Infinity]);
  expect(reloaded.settings?.problem).toBeUndefined();
});

const WRONG = ["soon", -1, null, {}];
const wrongSettings = RELOADED_SETTINGS.flatMap((name) => {
  const values = name in OMITTED_DEFAULTS ? WRONG : [...WRONG, undefined];
  return values.map((value) => [name, value] as const);
});

test.each(wrongSettings)(
  "%s = %j is reported, and neither stops a member nor keeps it from starting",
  async (name, value) => {
    write(GOOD);
    const running = await start();
    write({ ...GOOD, [name]: value });
    const reloaded = await reloadSettings(running);
    expect(reloaded.config).toEqual(running.config);
    expect(reloaded.settings).toEqual({ values: GOOD, problem: expect.stringContaining(name) });
    const { config, settings } = await start();
    expect(settings?.values).toEqual({ ...GOOD, [name]: undefined });
    expect(config.retention.window).toBe((name.startsWith("retention") ? 3650 : 7) * DAY_MS);
  },
);

test.each(["", "{", "null", "[]"])("with the file %j a member deletes nothing", async (text) => {
  write(text);
  const loaded = await start();
  expect(loaded.settings?.problem).toMatch(/deletes nothing in the bucket/);
  expect(loaded.config.retention.window).toBe(3650 * DAY_MS);
  expect(await reloadSettings(loaded)).toBe(loaded);
  write(GOOD);
  expect((await reloadSettings(loaded)).settings).toEqual({ values: GOOD, problem: undefined });
});

test("the layers of a running member see the zone of its pod, and that the pod is leaving", async () => {
  const view = { labels: {}, annotations: {}, isTerminating: false };
  const { successor } = layerConfigOf(await start(), "nonce", () => podTopology(view)).member;
  expect([successor.topology.zone, successor.isLeaving]).toEqual([undefined, false]);
  view.labels = { "topology.kubernetes.io/zone": "east" };
  view.annotations = { "metamaster.io/new-volume": "true" };
  expect([successor.topology.zone, successor.isLeaving]).toEqual(["east", true]);
  Object.assign(view, { annotations: {}, isTerminating: true });
  expect(successor.isLeaving).toBe(true);
});
