import { expect, test } from "@jest/globals";
import { withoutObjects, type HelmRelease } from "./helm-release.ts";

// Helm itself checks the stored format, in ../commands/adopt-tools.kube.test.ts.

const release: HelmRelease = {
  name: "storage",
  namespace: "db",
  objects: [
    { kind: "Service", name: "meta" },
    { kind: "ClusterRole", name: "meta" },
  ],
  spared: [
    { kind: "Namespace", name: "db" },
    { kind: "ExternalSecret", name: "password" },
  ],
};
const OTHER =
  "---\n# Source: other.yaml\nkind: ConfigMap\nmetadata: {name: meta}\ndata:\n  a: |\n    ---\n";

test.each<[string, string, boolean]>([
  ["a taken object", "kind: Service\nmetadata: {name: meta}", true],
  ["one that names its namespace", "kind: Service\nmetadata: {name: meta, namespace: db}", true],
  ["one with a repeated key", "kind: Service\nkind: Service\nmetadata: {name: meta}", true],
  ["one without a namespace", "kind: ClusterRole\nmetadata: {name: meta, namespace: x}", true],
  [
    "its namesake in another namespace",
    "kind: Service\nmetadata: {name: meta, namespace: x}",
    false,
  ],
  ["the namespace itself", "kind: Namespace\nmetadata: {name: db}", true],
  ["the owner of a Secret", "kind: ExternalSecret\nmetadata: {name: password}", true],
  ["another name", "kind: Service\nmetadata: {name: meta-2}", false],
  ["an empty document", "# nothing", false],
])("a manifest with %s loses only what is taken", (_what, text, isTaken) => {
  const manifest = `${OTHER}---\n${text}\n${OTHER}`;
  expect(withoutObjects(manifest, release, "db")).toBe(isTaken ? OTHER + OTHER : manifest);
});

test("a list keeps its other items", () => {
  const items = "[{kind: Service, metadata: {name: meta}}, {kind: Secret}]";
  expect(withoutObjects(`---\nkind: List\nitems: ${items}\n`, release, "db")).toBe(
    '---\n{"kind":"List","items":[{"kind":"Secret"}]}\n',
  );
});
