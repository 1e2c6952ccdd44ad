import { afterAll, beforeAll, expect, test } from "@jest/globals";
import { customResourceDefinition } from "../../crds/src/crd.ts";
import { resource, type MetaMasterCluster } from "../../crds/src/index.ts";
import { hasHealthCheck } from "../../operator/src/controller/conditions/ready.ts";
import { render } from "../../operator/src/objects/cluster-objects.ts";
import { documentedClusters, textOf } from "../docs/documents.ts";
import { startApiServer, type ApiServer } from "../cluster/api-server.ts";
import { untilEstablished } from "../cluster/established.ts";

let server: ApiServer;

beforeAll(async () => {
  server = await startApiServer();
  await server.kubectl(["create", "-f", "-"], JSON.stringify(customResourceDefinition()));
  await untilEstablished(server, "metamasterclusters.metamaster.io");
  await server.kubectl(["create", "namespace", "strict"]);
  await server.kubectl(["label", "ns", "strict", "pod-security.kubernetes.io/enforce=restricted"]);
  await server.kubectl(["create", "serviceaccount", "meta", "-n", "strict"]);
}, 30 * 60_000);

afterAll(async () => {
  await server?.stop();
});

/** Unknown fields are errors here. By default the API server drops them silently. */
const apply = (text: string): Promise<string> =>
  server.kubectl(["apply", "--validate=strict", "--dry-run=server", "-f", "-"], text);

test.each(documentedClusters())("the API server accepts %s", async (_where, cluster) => {
  expect(await apply(JSON.stringify(cluster))).toMatch(/created \(server dry run\)/);
});

test("the API server accepts the store of the quick start", async () => {
  expect(await apply(textOf("examples/kind-store.yaml"))).toMatch(
    /deployment\.apps\/store created/,
  );
});

test("an unknown field is refused", async () => {
  const [, cluster] = documentedClusters()[0] ?? [];
  const { spec, ...rest } = cluster as { spec: object };
  await expect(apply(JSON.stringify({ ...rest, spec: { ...spec, retries: 1 } }))).rejects.toThrow(
    /unknown field "spec\.retries"/,
  );
});

test.each(documentedClusters().filter(([where]) => /^(examples|README)/.test(where)))(
  "%s has a health check, and passes Pod Security `restricted`",
  async (_where, cluster) => {
    expect(hasHealthCheck(resource.parse(cluster).spec)).toBe(true);
    const { spec } = render(resource.parse(cluster) as MetaMasterCluster, "image").template;
    const volumes = [...(spec?.volumes ?? []), { name: "data", emptyDir: {} }];
    const metadata = { name: "meta-0", namespace: "strict" };
    const pod = { metadata, spec: Object.assign(spec!, { volumes, serviceAccountName: "meta" }) };
    await apply(JSON.stringify({ apiVersion: "v1", kind: "Pod", ...pod }));
  },
);

test("a new resource has an old observedGeneration, so kstatus waits for it", async () => {
  const create = ["create", "-f", "examples/quickstart.yaml", "-n", "strict"];
  const path = "-o=jsonpath={.metadata.generation} {.status.observedGeneration}";
  expect(await server.kubectl([...create, path])).toBe("1 0");
});
