import { expect, test } from "@jest/globals";
import { once } from "node:events";
import { createServer, type AddressInfo } from "node:net";
import { listeningPorts } from "./listening-ports.ts";

test("a port on loopback counts only if the sidecar forwards to it, and only while it is open", async () => {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  expect(listeningPorts([])).not.toContain(port);
  expect(listeningPorts([port])).toContain(port);
  await once(server.close(), "close");
  expect(listeningPorts([port]) ?? []).not.toContain(port);
});
