import { jest } from "@jest/globals";
import { bucketContract } from "../../sidecar/src/bucket/testing/bucket-contract.ts";
import { describeStore, sampledStores } from "../servers/describe-store.ts";
import { storeSubject } from "./store-subject.ts";

// The servers may be slow on a busy machine.
jest.setTimeout(60_000);

for (const name of sampledStores) {
  describeStore(name, "the object store", () => {
    // The contract leaves more bodies unread than there are sockets, so a body that keeps its
    // socket would block the other requests.
    const subject = () => storeSubject(name, { maxSockets: 16 });
    bucketContract(name, subject, { largeBytes: 40_000_001, manyObjects: 1_250 });
  });
}
