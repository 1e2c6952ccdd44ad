import { createServer, type RequestListener, type Server } from "node:http";
import type { AddressInfo } from "node:net";
import { afterEach, describe, expect, test } from "@jest/globals";
import { SystemClock } from "../../base/system/system-clock.ts";
import { KubeClient } from "./kube-client.ts";

const never = new AbortController().signal;
const lease = {
  group: "coordination.k8s.io",
  version: "v1",
  resource: "leases",
  namespace: "db",
  name: "meta",
};

let server: Server | undefined;
let client: KubeClient | undefined;

/** Serves responses that a real API server would not send, or not on demand. */
async function answering(listener: RequestListener, callMs = 5000): Promise<KubeClient> {
  server = createServer(listener);
  await new Promise<void>((resolve) => server?.listen(0, "127.0.0.1", resolve));
  const { port } = server.address() as AddressInfo;
  const access = {
    url: `http://127.0.0.1:${port}`,
    namespace: "db",
    ca: async () => "",
    token: async () => "secret",
  };
  client = new KubeClient(access, { userAgent: "test", callMs }, new SystemClock());
  return client;
}

afterEach(() => {
  client?.close();
  server?.closeAllConnections();
  server?.close();
});

describe("errors say what to do", () => {
  test.each([
    [401, "KubeTokenRejected", "invalid", /rejected the service account's token/],
    [
      403,
      "KubeAccessDenied",
      "invalid",
      /Role in namespace db with \{apiGroups: \["coordination.k8s.io"\], resources: \["leases"\], verbs: \["get"\], resourceNames: \["meta"\]\}/,
    ],
    [404, "KubeNotFound", "invalid", /Check the name/],
    [409, "KubeConflict", "conflict", /reads the object again/],
    [410, "KubeWatchExpired", "conflict", /new watch/],
    [422, "KubeRequestInvalid", "invalid", /please report it/],
    [429, "KubeThrottled", "transient", /pause/],
    [500, "KubeUnavailable", "transient", /retries/],
    [503, "KubeUnavailable", "transient", /retries/],
    [504, "KubeTimeout", "transient", /retries/],
  ])("%s", async (status, code, kind, hint) => {
    const kube = await answering((_request, answer) => {
      answer.writeHead(status, { "retry-after": "3" });
      answer.end(JSON.stringify({ kind: "Status", message: "as it says" }));
    });
    await expect(kube.get(lease, never)).rejects.toMatchObject({
      code,
      kind,
      message: `Kubernetes: can't get lease db/meta: ${status} as it says`,
      hint: expect.stringMatching(hint),
      ...(status === 429 ? { details: { retryAfterMs: 3000 } } : {}),
    });
  });

  test.each([
    ["a response that is not JSON", "<html>", "KubeAnswerInvalid"],
    ["a list instead of an object", "[]", "KubeAnswerInvalid"],
    ["a response above the size limit", "x".repeat(5 << 20), "KubeAnswerInvalid"],
  ])("%s", async (_name, body, code) => {
    const kube = await answering((_request, answer) => answer.end(body));
    await expect(kube.get(lease, never)).rejects.toMatchObject({ code });
  });

  test("a server that sends nothing, or only half a response, is a timeout", async () => {
    const kube = await answering((request, answer) => {
      if (request.method === "GET") answer.write("{");
    }, 200);
    await expect(kube.get(lease, never)).rejects.toMatchObject({
      code: "KubeTimeout",
      kind: "transient",
    });
    await expect(kube.create(lease, {}, never)).rejects.toMatchObject({ code: "KubeTimeout" });
  });

  test("a broken connection is transient", async () => {
    const kube = await answering((request) => request.socket.destroy());
    await expect(kube.get(lease, never)).rejects.toMatchObject({
      code: "KubeUnavailable",
      kind: "transient",
    });
  });

  test("an aborted call throws the caller's reason", async () => {
    const asked = Promise.withResolvers<void>();
    const kube = await answering(() => asked.resolve());
    const stop = new AbortController();
    const call = kube.get(lease, stop.signal);
    await asked.promise;
    stop.abort(new Error("enough"));
    await expect(call).rejects.toThrow("enough");
  });

  test("a watch returns events, and throws the errors among them", async () => {
    const gone = { type: "ERROR", object: { code: 410, message: "too old" } };
    const kube = await answering((request, answer) => {
      expect(request.url).toContain("fieldSelector=metadata.name%3Dmeta");
      const first = JSON.stringify({ type: "ADDED", object: { a: 1 } });
      answer.write(first.slice(0, 9));
      setTimeout(() => answer.end(`${first.slice(9)}\n${JSON.stringify(gone)}\n`), 20);
    });
    const events = kube.watch(lease, { resourceVersion: "5", forMs: 5000 }, never);
    expect(await events.next()).toEqual({
      done: false,
      value: { type: "ADDED", object: { a: 1 } },
    });
    await expect(events.next()).rejects.toMatchObject({
      code: "KubeWatchExpired",
      kind: "conflict",
    });
  });

  test("a silent watch times out", async () => {
    const kube = await answering((_request, answer) => answer.writeHead(200).flushHeaders(), 100);
    const events = kube.watch(lease, { resourceVersion: "5", forMs: 100 }, never);
    await expect(events.next()).rejects.toMatchObject({ code: "KubeTimeout" });
  });
});
