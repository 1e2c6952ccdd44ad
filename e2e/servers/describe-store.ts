import { beforeAll, describe } from "@jest/globals";
import { ALL_TESTS } from "../tools/all-tests.ts";
import { requireServer, serverNames, type ServerName } from "./catalog.ts";

/** A `describe` block whose tests fail, with the reason, if the server of this store is missing. */
export function describeStore(name: ServerName, title: string, body: () => void): void {
  describe(title, () => {
    beforeAll(() => requireServer(name));
    body();
  });
}

/** One store for each client. `make all-tests` adds MinIO, the second one that speaks S3. */
export const sampledStores = serverNames.filter((name) => ALL_TESTS || name !== "minio");
