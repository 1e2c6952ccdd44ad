import { CoreV1Api, KubeConfig } from "@kubernetes/client-node";
import { afterAll, beforeAll, expect, test } from "@jest/globals";
import { startApiServer, type ApiServer } from "../../../e2e/cluster/api-server.ts";
import { slowTest } from "../../../e2e/tools/slow-test.ts";
import { SystemClock } from "../../../sidecar/src/base/system/system-clock.ts";
import { silent } from "../../../sidecar/src/base/testing/silent-logger.ts";
import { withSharedConnections } from "./connections.ts";
import { BookmarkedWatch, Informer } from "./informer.ts";
import { kinds } from "./kinds.ts";
import { ObjectCache } from "./object-cache.ts";

let server: ApiServer;

beforeAll(async () => {
  server = await startApiServer();
}, 30 * 60_000);

afterAll(async () => {
  await server?.stop();
});

slowTest("a quiet watch receives bookmarks with newer versions", async () => {
  const kubeConfig = new KubeConfig();
  kubeConfig.loadFromFile(server.kubeconfig);
  const path = "/api/v1/namespaces/default/configmaps";
  const versionOf = async (): Promise<string> =>
    (
      JSON.parse(await server.kubectl(["get", "--raw", path])) as {
        metadata: { resourceVersion: string };
      }
    ).metadata.resourceVersion;
  const resourceVersion = await versionOf();
  // A change in another namespace, which this watch does not report.
  await server.kubectl(["create", "configmap", "elsewhere", "-n", "kube-system"]);
  const bookmark = Promise.withResolvers<{ readonly phase: string; readonly version: string }>();
  // The API server sends a bookmark every minute.
  const query = { resourceVersion, timeoutSeconds: 90 };
  const watch = await new BookmarkedWatch(kubeConfig, new AbortController().signal).watch(
    path,
    query,
    (phase: string, object: { metadata: { resourceVersion: string } }) =>
      bookmark.resolve({ phase, version: object.metadata.resourceVersion }),
    (error: unknown) => bookmark.reject(error ?? new Error("the watch ended without a bookmark")),
  );
  try {
    const { phase, version } = await bookmark.promise;
    expect(phase).toBe("BOOKMARK");
    expect(BigInt(version)).toBeGreaterThan(BigInt(resourceVersion));
  } finally {
    watch.abort();
  }
});

test("an informer knows all existing objects, also if a list of them has several pages", async () => {
  const kubeConfig = withSharedConnections(new KubeConfig());
  kubeConfig.loadFromFile(server.kubeconfig);
  const core = kubeConfig.makeApiClient(CoreV1Api);
  const names = Array.from({ length: 501 }, (_, index) => `node-${index}`);
  await Promise.all(names.map((name) => core.createNode({ body: { metadata: { name } } })));
  const deps = {
    kubeConfig,
    cache: new ObjectCache(Infinity, () => undefined),
    namespace: undefined,
    clock: new SystemClock(),
    logger: silent,
  };
  const informer = new Informer("Node", kinds.Node, deps, () => undefined);
  await informer.start();
  const known = deps.cache.entries("Node", "").keys();
  informer.stop();
  expect(new Set(known)).toEqual(new Set(names));
});

test("a watch that begins after the operator was stopped ends at once", async () => {
  const kubeConfig = new KubeConfig();
  kubeConfig.loadFromFile(server.kubeconfig);
  const ended = Promise.withResolvers<void>();
  const watch = new BookmarkedWatch(kubeConfig, AbortSignal.abort());
  await watch.watch(
    "/api/v1/nodes",
    {},
    () => undefined,
    () => ended.resolve(),
  );
  await ended.promise;
});
