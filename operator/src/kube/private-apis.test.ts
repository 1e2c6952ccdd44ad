import { createServer } from "node:http";
import { afterEach, beforeEach, expect, jest, test } from "@jest/globals";
import { KubeConfig } from "@kubernetes/client-node";
import { listenLocally } from "../../../e2e/tools/local-server.ts";
import { withSharedConnections } from "./connections.ts";
import { BookmarkedWatch } from "./informer.ts";
import { ObjectApi } from "./object-api.ts";

// Checks the private parts of @kubernetes/client-node that docs/private-apis.md lists.

const PODS = "/api/v1/namespaces/a/pods";
const resources = [{ kind: "Pod", name: "pods", namespaced: true }];

/** Lists the resources in answer to a GET request, and echoes what is posted to `PODS`. */
const server = createServer((request, response) => {
  response.setHeader("content-type", "application/json");
  if (request.method === "GET") response.end(JSON.stringify({ resources }));
  else if (request.url === PODS) request.pipe(response);
  else response.writeHead(404).end("{}");
});
let kubeConfig: KubeConfig;

beforeEach(async () => {
  const url = `http://${await listenLocally(server)}`;
  kubeConfig = new KubeConfig();
  kubeConfig.loadFromClusterAndUser({ name: "a", server: url, skipTLSVerify: true }, { name: "a" });
});

afterEach(() => {
  jest.restoreAllMocks();
  server.closeAllConnections();
  server.close();
});

test("the library sends its requests through the shared connections", async () => {
  const onRequest = jest.fn();
  await withSharedConnections(kubeConfig, onRequest).makeApiClient(ObjectApi).getJson(PODS);
  expect(onRequest.mock.calls).toEqual([[{ verb: "get", resource: "pods" }]]);
});

test("a library without createDispatcher is a clear error", () => {
  Reflect.set(kubeConfig, "createDispatcher", undefined);
  expect(() => withSharedConnections(kubeConfig)).toThrow("no longer has createDispatcher");
});

test("the library lets a watch be silent for 90 s", async () => {
  const timers = jest.spyOn(globalThis, "setTimeout");
  const ended = Promise.withResolvers<unknown>();
  const watch = new BookmarkedWatch(kubeConfig, new AbortController().signal);
  await watch.watch(PODS, {}, () => undefined, ended.resolve);
  await ended.promise;
  expect(timers.mock.calls.map(([, ms]) => ms)).toContain(90_000);
});

test("a posted object keeps the fields that the library doesn't know", async () => {
  const metadata = { name: "b", namespace: "a" };
  const pod = { apiVersion: "v1", kind: "Pod", metadata, spec: { futureField: true } };
  expect(await kubeConfig.makeApiClient(ObjectApi).post(pod, false)).toEqual(pod);
});
