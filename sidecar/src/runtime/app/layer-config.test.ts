import { expect, test } from "@jest/globals";
import { parseConfig } from "../config/load-config.ts";
import { bucketConfigOf, healthCheckOf } from "./layer-config.ts";

test.each([
  ["an emulator", "endpoint: http://localhost:4443", false],
  ["Private Service Connect", "endpoint: https://storage-mine.p.googleapis.com", true],
  [
    "an endpoint with credentials",
    "endpoint: https://store\n  credentialsDirectory: /credentials",
    true,
  ],
])("GCS: are credentials sent to %s?", (_what, settings, expected) => {
  const text = `cluster: demo\ndataDirectory: data\nbucket:\n  url: gs://bucket/demo\n  ${settings}\n`;
  const { config } = parseConfig(text, { file: "f", assignments: [], environment: {} });
  expect(bucketConfigOf(config).authenticateCustomEndpoint).toBe(expected);
});

test.each([
  ["tcp: localhost:80", { host: "127.0.0.2", port: 9000, reactionMs: 1800 }],
  ["tcp: localhost:81", { host: "localhost", port: 81, reactionMs: 1800 }],
  ["timeout: 1s", { type: "Tcp", host: "127.0.0.2", port: 9000, mayStaySilent: true }],
  ["http: http://store/up?a", { url: "http://127.0.0.2:9000/up?a", headers: { host: "store" } }],
  ["http: http://localhost:81/up", { url: "http://localhost:81/up" }],
])("with a proxy on port 80, the check `%s` goes to the master", (check, expected) => {
  const proxy = `durability: OnReply\nproxy: [{ listen: "*:80", master: "127.0.0.2:9000" }]`;
  const text = `cluster: demo\ndataDirectory: data\nbucket:\n  url: s3://bucket\n${proxy}\nhealth:\n  ${check}`;
  const { config } = parseConfig(text, { file: "f", assignments: [], environment: {} });
  expect(healthCheckOf(config)).toMatchObject(expected);
});
