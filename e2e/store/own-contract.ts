/** Jest runs this file for `make test-store`. */
import { jest } from "@jest/globals";
import { bucketContract } from "../../sidecar/src/bucket/testing/bucket-contract.ts";
import { PART_BYTES } from "../../sidecar/src/bucket/transfer.ts";
import { openRetrying, type StoreAddress } from "./own-store.ts";

/** The link may be slow. A call that makes no progress fails by itself. */
const timeoutMs = 3_600_000;
jest.setTimeout(timeoutMs);

const address = JSON.parse(process.env["STORE_ADDRESS"] ?? "") as StoreAddress;

bucketContract(
  address.url,
  async () => {
    const bucket = await openRetrying(address);
    const other = await openRetrying(address);
    const dispose = async (): Promise<void> => {
      await Promise.all([bucket.close(), other.close()]);
    };
    return { bucket, other, dispose };
  },
  { largeBytes: 2 * PART_BYTES + 1, manyObjects: 1_010, timeoutMs, onlyRequired: true },
);
