import type { AddressInfo, Socket } from "node:net";
import { afterEach, expect, test } from "@jest/globals";
import { http } from "../../base/system/node-http.ts";
import { openS3Sdk } from "./s3-sdk.ts";

const signal = new AbortController().signal;
const refused = new WeakSet<Socket>();
/** Refuses every PUT, and then closes the connection like some releases of MinIO. */
const server = http.createServer((request, response) => {
  if (refused.has(request.socket)) {
    request.socket.destroy();
  } else if (request.method === "PUT") {
    refused.add(request.socket);
    request.resume().once("end", () => response.writeHead(412).end());
  } else {
    response.writeHead(200, { "content-length": "5" }).end();
  }
});

afterEach(() => new Promise((resolve) => server.close(resolve)));

test("a connection is not used again after the store has refused a put", async () => {
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  const api = await openS3Sdk({
    bucket: "bucket",
    region: "us-east-1",
    endpoint: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    forcePathStyle: true,
    ca: undefined,
    maxSockets: 1,
    connectMs: 5000,
    credentials: async () => ({ accessKeyId: "id", secretAccessKey: "secret" }),
  });
  try {
    const put = api.putObject({ key: "a", body: new Uint8Array(3), ifAbsent: true, signal });
    await expect(put).rejects.toMatchObject({ $metadata: { httpStatusCode: 412 } });
    await expect(api.headObject("a", signal)).resolves.toBe(5);
  } finally {
    api.close();
  }
});
