import { describe, test } from "@jest/globals";
import { ALL_TESTS } from "../tools/all-tests.ts";
import { serverNames, whyMissing, type ServerName } from "./catalog.ts";

/** A `describe` block that is skipped, with the reason, if the server of this store is missing. */
export function describeStore(name: ServerName, title: string, body: () => void): void {
  const missing = whyMissing(name);
  const skipped = (): void => test.skip(`skipped: ${missing}`, () => undefined);
  describe(title, missing === undefined ? body : skipped);
}

/** One store for each client. `make all-tests` adds MinIO, the second one that speaks S3. */
export const sampledStores = serverNames.filter((name) => ALL_TESTS || name !== "minio");
