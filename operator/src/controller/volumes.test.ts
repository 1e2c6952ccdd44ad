import type {
  V1PersistentVolumeClaim,
  V1PersistentVolumeClaimStatus,
} from "@kubernetes/client-node";
import { expect, test } from "@jest/globals";
import { ManualClock } from "../../../sidecar/src/base/testing/test-clock.ts";
import { resizeStateOf, VolumeUpdater } from "./volumes.ts";

const claim = (
  requested: string,
  capacity: string | undefined,
  status: V1PersistentVolumeClaimStatus = {},
): V1PersistentVolumeClaim => ({
  kind: "PersistentVolumeClaim",
  metadata: { name: "data-meta-0", labels: { "metamaster.io/cluster": "meta" } },
  spec: { resources: { requests: { storage: requested } } },
  status: { ...(capacity === undefined ? {} : { capacity: { storage: capacity } }), ...status },
});
const condition = (
  type: string,
  message?: string,
  status = "True",
): V1PersistentVolumeClaimStatus => ({
  conditions: [{ type, status, ...(message === undefined ? {} : { message }) }],
});

test.each<[string, V1PersistentVolumeClaim, RegExp | undefined, RegExp | undefined]>([
  ["has its size", claim("10Gi", "10Gi"), undefined, undefined],
  ["is larger, in another unit", claim("1000Mi", "1Gi"), undefined, undefined],
  ["does not exist yet", claim("10Gi", undefined), undefined, undefined],
  ["has an unknown size", claim("many", "10Gi"), undefined, undefined],
  [
    "is too small",
    claim("20Gi", "10Gi"),
    /^data-meta-0 has 10Gi of 20Gi\. .*kubectl describe pvc data-meta-0\.$/,
    undefined,
  ],
  [
    "is being resized",
    claim("20Gi", "10Gi", condition("Resizing")),
    /^data-meta-0 has 10Gi of 20Gi\. /,
    undefined,
  ],
  [
    "waits for its file system",
    claim(
      "20Gi",
      "10Gi",
      condition("FileSystemResizePending", "Waiting for user to (re-)start a pod"),
    ),
    /^data-meta-0 has 10Gi of 20Gi: its file system .*kubectl delete pod meta-0 /,
    undefined,
  ],
  [
    "waits for its file system and already reports the new size",
    claim("20Gi", "20Gi", condition("FileSystemResizePending")),
    /its file system/,
    undefined,
  ],
  [
    "no longer waits for its file system",
    claim("20Gi", "20Gi", condition("FileSystemResizePending", "", "False")),
    undefined,
    undefined,
  ],
  [
    "is rejected by the storage",
    claim("20Gi", "10Gi", condition("ControllerResizeError", "disk is at its limit")),
    undefined,
    /^data-meta-0 has 10Gi of 20Gi: disk is at its limit$/,
  ],
  [
    "is rejected by the storage without a message",
    claim("20Gi", "10Gi", { allocatedResourceStatuses: { storage: "NodeResizeInfeasible" } }),
    undefined,
    /: NodeResizeInfeasible$/,
  ],
  [
    "is in progress",
    claim("20Gi", "10Gi", { allocatedResourceStatuses: { storage: "ControllerResizeInProgress" } }),
    /^data-meta-0/,
    undefined,
  ],
])("a volume that %s", (_what, one, progress, error) => {
  const state = resizeStateOf([one], ["meta-0"]);
  for (const [text, expected] of [
    [state.progress, progress],
    [state.error, error],
  ] as const) {
    if (expected === undefined) expect(text).toBeUndefined();
    else expect(text).toMatch(expected);
  }
});

test("several volumes are listed in one message", () => {
  const two = [claim("2Gi", "1Gi"), claim("4Gi", "1Gi")];
  expect(resizeStateOf(two, ["meta-0"]).progress).toMatch(
    /^data-meta-0 has 1Gi of 2Gi\. .* data-meta-0 has 1Gi of 4Gi\. /,
  );
});

test("a volume that no pod uses is left out", () => {
  const one = claim("20Gi", "10Gi", condition("FileSystemResizePending"));
  expect(resizeStateOf([one], ["meta-1"])).toEqual({ progress: undefined, error: undefined });
});

const template = (storage: string, metadata = {}): Parameters<VolumeUpdater["update"]>[1] => ({
  metadata,
  spec: { accessModes: ["ReadWriteOnce"], resources: { requests: { storage } } },
});

test("existing claims get changed labels and annotations and keep those of others", async () => {
  const changes: object[] = [];
  const patch = async (_claim: object, change: object): Promise<void> => {
    changes.push(change);
  };
  const updater = new VolumeUpdater({ clock: new ManualClock(), writer: { patch } });
  const one = claim("10Gi", "10Gi");
  const metadata = { ...one.metadata, labels: { team: "storage", backup: "no" } };
  const wanted = { labels: { team: "storage", backup: "daily" }, annotations: { note: "a" } };
  await updater.update([{ ...one, metadata }], template("10Gi", wanted));
  expect(changes).toEqual([
    { metadata: { labels: { backup: "daily" }, annotations: { note: "a" } } },
  ]);
});

test("a rejected resize is repeated after ten minutes, or immediately with another size", async () => {
  const clock = new ManualClock();
  const sizes: string[] = [];
  const patch = async (_claim: object, change: { readonly spec?: object }): Promise<void> => {
    sizes.push(JSON.stringify(change.spec).replaceAll(/[^0-9]/g, ""));
    throw Object.assign(new Error("forbidden"), { code: 403, body: { message: "no expansion" } });
  };
  const updater = new VolumeUpdater({ clock, writer: { patch } });
  const claims = [claim("10Gi", "10Gi")];
  await updater.update(claims, template("20Gi"));
  clock.advance(599_999);
  await updater.update(claims, template("20Gi"));
  expect([sizes, updater.error]).toEqual([["20"], "data-meta-0 can't grow to 20Gi: no expansion"]);
  clock.advance(1);
  await updater.update(claims, template("20Gi"));
  await updater.update(claims, template("30Gi"));
  expect(sizes).toEqual(["20", "20", "30"]);
  await updater.update(claims, template("10Gi"));
  expect(updater.error).toBeUndefined();
});
