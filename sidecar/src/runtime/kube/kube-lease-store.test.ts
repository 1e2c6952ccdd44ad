import { describe, expect, test } from "@jest/globals";
import type { KubeClient } from "./kube-client.ts";
import { responseError } from "./kube-errors.ts";
import { decodeLease, encodeLease, KubeLeaseStore } from "./kube-lease-store.ts";

describe("KubeLeaseStore", () => {
  const record = {
    holder: "u_n",
    durationMs: 2500,
    acquireTime: "a",
    renewTime: "r",
    transitions: 3,
    heldBy: [
      { nonce: "n", wallMs: 20 },
      { nonce: "m", wallMs: 10 },
    ],
  };

  test("an update keeps the fields of other programs, and the version", () => {
    const metadata = {
      name: "meta",
      resourceVersion: "7",
      labels: { by: "hand" },
      managedFields: [1],
    };
    const object = { metadata, spec: { strategy: "x" }, other: 1 };
    expect(encodeLease(object, record)).toEqual({
      apiVersion: "coordination.k8s.io/v1",
      kind: "Lease",
      metadata: {
        name: "meta",
        resourceVersion: "7",
        labels: { by: "hand" },
        annotations: { "metamaster.io/held-by": "n@20,m@10" },
      },
      spec: {
        strategy: "x",
        holderIdentity: "u_n",
        leaseDurationSeconds: 3,
        acquireTime: "a",
        renewTime: "r",
        leaseTransitions: 3,
      },
      other: 1,
    });
  });

  test("accepts missing fields and rejects invalid ones", () => {
    const metadata = { resourceVersion: "7" };
    const empty = {
      holder: "",
      durationMs: 0,
      acquireTime: "",
      renewTime: "",
      transitions: 0,
      heldBy: [],
    };
    expect(decodeLease({ metadata }).record).toEqual(empty);
    expect(decodeLease({ metadata, spec: { holderIdentity: null } }).record).toEqual(empty);
    for (const spec of [
      { holderIdentity: 5 },
      { holderIdentity: "x".repeat(2000) },
      { leaseDurationSeconds: -1 },
      { leaseTransitions: 0.5 },
      [],
      "spec",
    ]) {
      expect(() => decodeLease({ metadata, spec })).toThrow(
        expect.objectContaining({ code: "KubeAnswerInvalid" }),
      );
    }
    expect(() => decodeLease({ spec: {} })).toThrow(/no version/);
    // A duration that was edited by hand must be readable: the next renewal corrects it.
    expect(decodeLease({ metadata, spec: { leaseDurationSeconds: 1e9 } }).record.durationMs).toBe(
      1e12,
    );
  });
});

test("a member's write uses up the permit to found a cluster", () => {
  const annotations = { "metamaster.io/may-found": "Yes" };
  const { object, record } = decodeLease({ metadata: { resourceVersion: "1", annotations } });
  expect(record.mayFound).toBe("Yes");
  expect(decodeLease(encodeLease(object, record)).record.mayFound).toBeUndefined();
});

test.each([
  ["the API server means", { reason: "NotFound" }, undefined],
  ["a proxy does not mean", undefined, "KubeNotFound"],
])("a 404 from %s that the Lease is missing", async (_what, body, code) => {
  const get: KubeClient["get"] = (resource) =>
    Promise.reject(responseError({ verb: "get", resource }, 404, body, undefined));
  const store = new KubeLeaseStore({ namespace: "db", get } as KubeClient, "meta", {});
  const reading = store.read(new AbortController().signal);
  expect(await reading.catch((error: { code: string }) => error.code)).toBe(code);
});
