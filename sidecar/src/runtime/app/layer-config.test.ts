import { expect, test } from "@jest/globals";
import { parseConfig } from "../config/load-config.ts";
import { bucketConfigOf } from "./layer-config.ts";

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
