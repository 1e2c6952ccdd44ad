import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { expect, test } from "@jest/globals";
import { statusHeaders } from "../../../api/src/status-token.ts";
import { render } from "../objects/cluster-objects.ts";
import { testCluster } from "../testing/test-cluster.ts";
import { StatusClient } from "./status-client.ts";

const status = { role: "Standby", reason: "follows", epoch: 1, since: "2026-01-01T00:00:00Z" };
const cautions = Array.from({ length: 100_000 }, () => "");

const problems = [{ source: "Later", severity: "Error", code: "New", message: "No.", since: "" }];

test.each([
  ["a status", {}, 0, status],
  ["an endless answer", {}, Infinity, undefined],
  ["unknown fields", { more: Array.from({ length: 100_000 }, () => ({})) }, 0, status],
  ["a problem of an unknown source", { problems }, 0, { ...status, problems }],
  ["a long text", { reason: "x".repeat(500_000) }, 0, { ...status, reason: "x".repeat(4096) }],
  ["a long list", { acknowledgedWrites: { durable: true, reason: "", cautions } }, 0, undefined],
])("%s", async (_what, more, padding, expected) => {
  let sent = 0;
  const server = createServer((_request, response) => {
    response.write(JSON.stringify({ ...status, ...more }));
    const write = (): void => {
      while (sent < padding && !response.destroyed) {
        sent += 65_536;
        if (!response.write(" ".repeat(65_536))) return;
      }
      if (sent >= padding) response.end();
    };
    response.on("drain", write);
    write();
  });
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  try {
    const { port } = server.address() as AddressInfo;
    expect(await new StatusClient().read(`http://127.0.0.1:${port}`, {})).toEqual(expected);
    // What the kernel and Node.js buffer comes on top of the limit of 1 MiB.
    expect(sent).toBeLessThan(32 << 20);
  } finally {
    server.closeAllConnections();
    server.close();
  }
});

test("the status token depends on the UIDs of the pod and of the resource, which causes no rollout", () => {
  const first = render(testCluster({}, { uid: "first" }), "i");
  const second = render(testCluster({}, { uid: "second" }), "i");
  const tokens = [first, second].flatMap(({ template }) =>
    ["a", "b"].map((uid) =>
      JSON.stringify(statusHeaders({ metadata: { ...template.metadata, uid } })),
    ),
  );
  expect(new Set(tokens).size).toBe(4);
  expect(first.inputs).toBe(second.inputs);
});
