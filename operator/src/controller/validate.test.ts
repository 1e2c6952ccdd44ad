import { expect, test } from "@jest/globals";
import { testCluster } from "../testing/test-cluster.ts";
import { prefixError, specError } from "./validate.ts";

const older = testCluster(
  { bucket: { url: "s3://bucket/meta/inner/" } },
  { name: "a", uid: "a", creationTimestamp: "2025-01-01T00:00:00Z" },
);
const inner = { url: "s3://bucket/meta/inner" };
const pod = (spec: object, master: object = {}): object => ({
  template: {
    spec: { containers: [{ name: "master", image: "m", ...master }, { name: "web" }], ...spec },
  },
});
const copyOf = (url: string): object => ({ bootstrap: { from: { url } } });
const first = { name: "first", ports: [{ containerPort: 8400, protocol: "TCP" }] };

test.each<[string, object, RegExp | undefined, boolean]>([
  ["a valid spec", {}, undefined, true],
  [
    "the prefix of an older cluster",
    { bucket: inner },
    /^spec\.bucket\.url .* overlaps with the prefix of \/a, .*can't share a prefix/,
    false,
  ],
  [
    "the same prefix in another store",
    { bucket: { ...inner, endpoint: "http://store:9000" } },
    undefined,
    true,
  ],
  ["a copy of itself", copyOf("s3://bucket/meta/other/old"), /^spec\.bootstrap\.from\.url /, false],
  [
    "the node's network",
    pod({ hostNetwork: true }),
    /^spec\.template\.spec\.hostNetwork must not be true, .*; remove it/,
    true,
  ],
  ["the pod's own network", pod({ hostNetwork: false }), undefined, true],
  [
    "the sidecar's port in the master",
    pod({}, { ports: [{ containerPort: 8400 }] }),
    /^spec\.template\.spec: the ports of container master .*8400/,
    true,
  ],
  [
    "the sidecar's port in an init container",
    pod({ initContainers: [first] }),
    /container first .*another port\.$/,
    true,
  ],
  [
    "the sidecar's port with another protocol",
    pod({}, { ports: [{ containerPort: 8400, protocol: "UDP" }] }),
    undefined,
    true,
  ],
  [
    "a grpc probe in a master that waits on standbys",
    pod({}, { livenessProbe: { grpc: { port: 1 } } }),
    /^spec\.template\.spec: container master has a probe with grpc, .*HoldStart\.$/,
    true,
  ],
  [
    "a postStart hook in a master that waits on standbys",
    pod({}, { lifecycle: { postStart: { exec: {} } } }),
    /^spec\.template\.spec: container master has a postStart hook\. .*HoldStart\.$/,
    true,
  ],
  [
    "both in a master that doesn't",
    {
      ...pod({}, { livenessProbe: { grpc: { port: 1 } }, lifecycle: { postStart: { exec: {} } } }),
      gate: "HoldStart",
    },
    undefined,
    true,
  ],
  ["another port", pod({}, { ports: [{ containerPort: 9500, hostPort: 8400 }] }), undefined, true],
])("%s: the error, and whether the prefix is valid", (_what, spec, error, isPrefixValid) => {
  const cluster = testCluster(
    { bucket: { url: "s3://bucket/meta/other" }, ...spec },
    { name: "m", uid: "m", creationTimestamp: "2026-01-01T00:00:00Z" },
  );
  const all = [older, cluster];
  if (error === undefined) expect(specError(cluster, all, false)).toBeUndefined();
  else expect(specError(cluster, all, false)).toMatch(error);
  expect(prefixError(cluster, all) === undefined).toBe(isPrefixValid);
});

test("HTTPS needs a client certificate of the operator", () => {
  const cluster = testCluster({ sidecar: { tls: { secretRef: { name: "meta-tls" } } } });
  expect(specError(cluster, [cluster], false)).toContain("Set tls.secretName");
  expect(specError(cluster, [cluster], true)).toBeUndefined();
});

test("only a cluster that has run can undo a change to leave the prefix of another one", () => {
  const cluster = testCluster(
    { bucket: inner },
    { name: "m", creationTimestamp: "2026-01-01T00:00:00Z" },
  );
  const remedy = "Delete this resource and create it again with its own prefix.";
  expect(prefixError(cluster, [older])).toContain(`can't share a prefix. ${remedy}`);
  expect(prefixError({ ...cluster, status: { epoch: 1 } }, [older])).toContain(
    "Undo the change of spec.bucket.endpoint, or delete this resource",
  );
});
