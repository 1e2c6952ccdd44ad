import { expect, test } from "@jest/globals";
import { once } from "node:events";
import { createServer } from "node:net";
import { listenLocally } from "../../../e2e/tools/local-server.ts";
import { HttpTransport } from "../base/http-transport.ts";
import { useProxy } from "./http-proxy.ts";

test.each([
  ["refuses the tunnel", "HTTP/1.1 403 Forbidden\r\n\r\n", {}],
  ["never answers", "", { timeout: 100 }],
])("the connection to a proxy that %s is closed", async (_what, answer, more) => {
  const closed: Promise<unknown>[] = [];
  const server = createServer((socket) => {
    closed.push(once(socket, "close").catch(() => undefined));
    socket.on("data", () => socket.write(answer));
  });
  const proxy = { ...useProxy({ HTTPS_PROXY: `http://${await listenLocally(server)}` }), ...more };
  const transport = new HttpTransport({ ca: undefined, maxSockets: 1, proxy });
  const { signal } = new AbortController();
  const sent = transport.send({
    method: "GET",
    url: new URL("https://store.test"),
    headers: {},
    signal,
  });
  await expect(sent).rejects.toMatchObject({ code: "ERR_PROXY_TUNNEL" });
  await Promise.all(closed);
  server.close();
});
