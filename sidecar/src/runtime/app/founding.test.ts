import { expect, test } from "@jest/globals";
import { isKind, MetaMasterError } from "../../base/errors.ts";
import { parseConfig } from "../config/load-config.ts";
import type { LeaseStore } from "../../member/election/lease-store.ts";
import { checkMayFound } from "./founding.ts";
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
  "{ type: Adopt }": ["none", "some", "unreadable"],
  [`{ type: New, from: { ${source}, member: a } }`]: ["none", "some", "unreadable"],
  [`{ type: New, from: { ${source}, member: b } }`]: [],
  [`{ type: Adopt, from: { ${source}, member: a } }`]: ["none", "some", "unreadable"],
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
