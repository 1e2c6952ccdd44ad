import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import dns from "node:dns";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import type { IncomingMessage } from "node:http";
import { connect, createServer } from "node:net";
import { createServer as createTlsServer } from "node:tls";
import { afterEach, expect, jest, test } from "@jest/globals";
import { listenLocally } from "../../../../e2e/tools/local-server.ts";
import { HttpTransport } from "../http-transport.ts";
import { selfSigned } from "../self-signed.ts";
import { silent } from "../testing/silent-logger.ts";
import { ManualClock } from "../testing/test-clock.ts";
import { freeMemory } from "./free-memory.ts";
import { keepLastAddresses } from "./last-addresses.ts";
import { http } from "./node-http.ts";

// Checks undocumented behavior of Node.js that docs/private-apis.md lists.

const cleanUps: (() => unknown)[] = [];

afterEach(() => {
  jest.restoreAllMocks();
  for (const cleanUp of cleanUps.splice(0)) cleanUp();
});

test("a new connection gets its address from the replaced dns.lookup", async () => {
  const { lookup } = dns;
  const server = createServer((socket) => socket.end());
  cleanUps.push(
    () => Object.assign(dns, { lookup }),
    () => server.close(),
  );
  const { port } = new URL(`http://${await listenLocally(server)}`);
  const addresses = [{ address: "127.0.0.1", family: 4 }];
  jest.spyOn(dns.promises, "lookup").mockResolvedValue(addresses as never);

  keepLastAddresses(new ManualClock(), silent);
  const socket = connect(Number(port), "store.invalid");
  cleanUps.push(() => socket.destroy());
  await once(socket, "connect");
  expect(socket.remoteAddress).toBe("127.0.0.1");
});

test("even the largest buffer from Node's shared pool is not freed", () => {
  const length = Buffer.poolSize / 2 - 1;
  const pooled = Buffer.allocUnsafe(length);
  expect(pooled.buffer.byteLength).toBeGreaterThan(length);
  freeMemory(pooled);
  expect(pooled.length).toBe(length);
});

test("each chunk of an HTTP response has its own memory, which can be freed", async () => {
  const parts = Array.from({ length: 50 }, () => randomBytes(20_000));
  const server = http.createServer((_request, response) => {
    for (const part of parts) response.write(part);
    response.end();
  });
  cleanUps.push(() => server.close());
  const request = http.get(`http://${await listenLocally(server)}`, { agent: false });
  const [response] = (await once(request, "response")) as [IncomingMessage];

  const copies: Buffer[] = [];
  let freed = 0;
  let shared = 0;
  response.on("data", (chunk: Buffer) => {
    if (chunk.length !== chunk.buffer.byteLength) shared++;
    copies.push(Buffer.from(chunk));
    freeMemory(chunk);
    if (chunk.length === 0) freed++;
  });
  await once(response, "end");

  expect(Buffer.concat(copies).equals(Buffer.concat(parts))).toBe(true);
  expect(shared).toBe(0);
  expect(freed).toBeGreaterThan(0);
});

/**
 * Runs `statement` in a new Node.js, because a flag of V8 would affect the other tests. Returns the
 * size of the young generation after many objects have survived in it.
 */
function youngBytesAfter(statement: string): number {
  const program = `
    const { getHeapSpaceStatistics, setFlagsFromString } = require("node:v8");
    ${statement}
    const kept = Array.from({ length: 1_000_000 }, (_, index) => "text " + index);
    String(getHeapSpaceStatistics().find((space) => space.space_name === "new_space").space_size);
  `;
  return Number(execFileSync(process.execPath, ["-p", program], { encoding: "utf8", env: {} }));
}

test("the flag that the command line sets at run time keeps V8's young generation small", () => {
  const source = readFileSync(new URL("../../../bin/metamaster.js", import.meta.url), "utf8");
  const statement = /^setFlagsFromString\(.*$/m.exec(source)?.[0] ?? "";
  expect(youngBytesAfter(statement)).toBeLessThan(youngBytesAfter("") / 2);
});

test("an HTTPS agent uses a CA that is changed after its creation", async () => {
  const identity = await selfSigned();
  const server = createTlsServer(identity, (socket) => socket.destroy());
  const transport = new HttpTransport({ ca: (await selfSigned()).cert, maxSockets: 1 });
  cleanUps.push(
    () => transport.close(),
    () => server.close(),
  );
  const url = new URL(`https://${await listenLocally(server)}`);
  const { signal } = new AbortController();
  const send = () => transport.send({ method: "GET", url, headers: {}, signal });
  await expect(send()).rejects.toMatchObject({ code: expect.stringMatching(/SIGN/) });

  // The certificate has no host name, which Node.js checks only after it has accepted the CA.
  transport.trust(identity.cert);
  await expect(send()).rejects.toMatchObject({ code: "ERR_TLS_CERT_ALTNAME_INVALID" });
});
