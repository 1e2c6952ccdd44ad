import { expect, test } from "@jest/globals";
import { isKind, MetaMasterError } from "../../base/errors.ts";
import { parseConfig } from "../config/load-config.ts";
import type { LeaseStore } from "../../member/election/lease-store.ts";
import { checkMayFound } from "./founding.ts";
import { layerConfigOf } from "./layer-config.ts";
import type { Wiring } from "./wiring.ts";

const BASE = `cluster: demo
dataDirectory: data
bucket: { url: "s3://bucket/demo" }
`;
const leases = {
  "no Lease election": undefined,
  "no Lease yet": () => Promise.resolve(undefined),
  "a Lease": () => Promise.resolve({}),
  "no answer from the API server": () => Promise.reject(new Error("unreachable")),
  "no permission yet": () => Promise.reject(new MetaMasterError("KubeAccessDenied", "denied")),
};
const settings = [
  "",
  "bootstrap: New",
  "bootstrap: Adopt",
  'bootstrapFrom: { url: "s3://bucket/other", member: a }',
];

test.each(
  settings.flatMap((each) => Object.entries(leases).map((pair) => [each, ...pair] as const)),
)("founding needs a request and no earlier cluster: `%s` and %s", async (setting, state, read) => {
  const { config } = parseConfig(BASE + setting, { file: "f", assignments: [], environment: {} });
  const lease = (read && { store: { read } as unknown as LeaseStore }) as Wiring["lease"];
  const wiring = { config: layerConfigOf({ config }, "nonce"), lease };
  const checked = checkMayFound(wiring, "url", new AbortController().signal);
  // Any error that is not transient ends the member.
  const result = await checked.then(
    () => "founds",
    (error: unknown) => (isKind(error, "transient") ? "waits" : "ends"),
  );
  expect(result).toBe(setting !== "" && state.startsWith("no Lease") ? "founds" : "waits");
});
