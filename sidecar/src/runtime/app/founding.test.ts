import { expect, test } from "@jest/globals";
import { isKind, MetaMasterError } from "../../base/errors.ts";
import { parseConfig } from "../config/load-config.ts";
import type { LeaseStore } from "../../member/election/lease-store.ts";
import { beginningOf, checkMayFound, checkNoEarlierData } from "./founding.ts";
import type { History } from "./open-history.ts";
import { layerConfigOf } from "./layer-config.ts";
import type { Wiring } from "./wiring.ts";

const BASE = `cluster: demo
member: a
election: { type: Lease }
dataDirectory: data
bucket: { url: "s3://bucket/demo" }
`;
const leases = {
  "no Lease election": undefined,
  "no Lease yet": () => Promise.resolve(undefined),
  "a Lease": () => Promise.resolve({ record: {} }),
  "a Lease that forbids it": () => Promise.resolve({ record: { mayFound: "No" } }),
  "a permit without a source": () => Promise.resolve({ record: { mayFound: "Yes" } }),
  "a permit for its source": () => Promise.resolve({ record: { mayFound: "s3://bucket/other" } }),
  "a permit for another source": () => Promise.resolve({ record: { mayFound: "s3://bucket/x" } }),
  "no answer from the API server": () => Promise.reject(new Error("unreachable")),
  "no permission yet": () => Promise.reject(new MetaMasterError("KubeAccessDenied", "denied")),
};
const source = 'url: "s3://bucket/other"';
/** Which backups let a member with each setting found a cluster. */
const settings = {
  "{}": [],
  "{ type: New }": ["none"],
  "{ type: Adopt } # with an empty disk": [],
  "{ type: Adopt }": ["none"],
  [`{ type: New, from: { ${source}, member: a } }`]: ["none"],
  [`{ type: New, from: { ${source}, member: b } }`]: [],
  [`{ type: Adopt, from: { ${source}, member: a } }`]: ["none"],
  // It has stayed in the file after `metamaster bootstrap`.
  [`{ from: { ${source} } }`]: [],
  [`{ type: New, from: { ${source} } }`]: [],
};
const backups = {
  none: () => Promise.resolve(),
  some: () => Promise.reject(new MetaMasterError("HistoryLost", "lost")),
  unreadable: () => Promise.reject(new MetaMasterError("BucketAccessDenied", "denied")),
};
const cells = Object.entries(settings).flatMap(([setting, foundsWith]) =>
  Object.entries(leases).flatMap(([state, read]) =>
    Object.entries(backups).map(([has, checkNoBackups]) => {
      const permit = `a permit ${setting.includes(source) ? "for its" : "without a"} source`;
      const isAllowed = state.startsWith("no Lease") || state === permit;
      const founds = (foundsWith as string[]).includes(has) && isAllowed;
      return { setting, state, read, has, checkNoBackups, founds };
    }),
  ),
);

test.each(cells)(
  "founding needs a request and no earlier cluster: $setting, $state, backups: $has",
  async ({ setting, read, checkNoBackups, founds }) => {
    const file = { file: "f", assignments: [], environment: {} };
    const { config } = parseConfig(`${BASE}bootstrap: ${setting}`, file);
    const lease = (read && { store: { read } as unknown as LeaseStore }) as Wiring["lease"];
    const hasData = (): Promise<boolean> => Promise.resolve(setting === "{ type: Adopt }");
    const wiring = { config: layerConfigOf({ config }, "nonce"), lease, checkNoBackups, hasData };
    const checked = checkMayFound(wiring, "url", new AbortController().signal);
    // Any error that is not transient ends the member.
    const result = await checked.then(
      () => "founds",
      (error: unknown) => (isKind(error, "transient") ? "waits" : "ends"),
    );
    expect(result).toBe(founds ? "founds" : "waits");
  },
);

test("a pod of the operator founds no cluster without a Lease", async () => {
  const file = { file: "f", assignments: [], environment: {} };
  const { config } = parseConfig(`${BASE}bootstrap: { type: New, needsPermit: true }`, file);
  const store = { read: leases["no Lease yet"] } as unknown as LeaseStore;
  const lease = { store } as Wiring["lease"];
  const deps = { config: layerConfigOf({ config }, "nonce"), lease, hasData: async () => false };
  await expect(checkMayFound(deps, "url", new AbortController().signal)).rejects.toMatchObject({
    code: "ClusterNotFounded",
  });
});

/** The kinds of the entries that a prefix has besides `cluster.json`. */
const logs = { "no log": [], "only a claim": ["claim"], data: ["claim", "checkpoint"] };
const POD = "{ type: New, needsPermit: true }";
const remains = ["{}", "{ type: New }", "{ type: Adopt }", POD].flatMap((setting) =>
  Object.entries(logs).flatMap(([has, kinds]) =>
    (["none", "some", "unreadable"] as const).flatMap((stored) =>
      (["a Lease", "a Lease that forbids it", "a permit without a source"] as const).map(
        (state) => {
          // The Lease doesn't matter: an interrupted first start leaves one without a permit.
          const waits = setting !== "{}" && has !== "data" && stored !== "none";
          return { setting, has, kinds, stored, state, waits };
        },
      ),
    ),
  ),
);

test.each(remains)(
  "cluster.json with $has is refused only because of backups: $setting, $state, backups: $stored",
  async ({ setting, kinds, stored, state, waits }) => {
    const file = { file: "f", assignments: [], environment: {} };
    const { config } = parseConfig(`${BASE}bootstrap: ${setting}`, file);
    const lease = { store: { read: leases[state] } } as unknown as Wiring["lease"];
    const read = async (slot: number): Promise<unknown> =>
      kinds[slot] && { header: { kind: kinds[slot] } };
    const history = {
      cluster: {},
      reader: { read, findGap: async () => undefined },
      snapshots: { list: async () => [] },
    } as unknown as History;

    const deps = {
      config: layerConfigOf({ config }, "nonce"),
      lease,
      checkNoBackups: backups[stored],
    };
    const result = await checkNoEarlierData(
      deps,
      history,
      "url",
      new AbortController().signal,
    ).then(
      () => "joins",
      (error: unknown) => (isKind(error, "transient") ? "waits" : "ends"),
    );
    expect(result).toBe(waits ? "waits" : "joins");
  },
);

// The columns: `bootstrap.type` is New, Adopt or unset. E: it may be empty. A: it may adopt. P: its
// data may predate the cluster.
test.each([
  ["a cluster without a founder", {}, "E-- -AP --P"],
  ["a cluster that was founded for another directory", { hasFounder: true }, "--- --P --P"],
  ["the founder", { hasFounder: true, isFounder: true }, "EAP EAP EAP"],
  ["the copy of a source", { hasFounder: true, isCopy: true }, "-AP -AP -AP"],
  ["a copy in a cluster without a founder", { isCopy: true }, "-AP -AP -AP"],
])("how a disk may begin the history: %s", (_what, facts, expected) => {
  const row = (["New", "Adopt", undefined] as const).map((type) => {
    const none = { hasFounder: false, isFounder: false, isCopy: false };
    const { mayBeEmpty, mayAdopt, mayPredate } = beginningOf({ type, ...none, ...facts });
    return `${mayBeEmpty ? "E" : "-"}${mayAdopt ? "A" : "-"}${mayPredate ? "P" : "-"}`;
  });
  expect(row.join(" ")).toBe(expected);
});
