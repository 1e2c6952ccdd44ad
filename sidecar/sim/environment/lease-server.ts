import { MetaMasterError } from "../../src/base/errors.ts";
import type {
  LeaseLocation,
  LeaseRecord,
  LeaseStore,
  StoredLease,
} from "../../src/member/election/lease-store.ts";
import { callOver, type NetworkEnd } from "./network.ts";

/** The Kubernetes Lease that all members share. Updates need the current resource version. */
export class LeaseServer {
  #stored: StoredLease | undefined;
  #version = 0;
  /** Number of changes of the holder. */
  transfers = 0;
  readonly location: LeaseLocation;

  constructor(namespace = { name: "production", uid: "blue" }) {
    this.location = { name: "sim", namespace };
  }

  get stored(): StoredLease | undefined {
    return this.#stored;
  }

  /** As an administrator would. */
  remove(): void {
    this.#stored = undefined;
  }

  create(record: LeaseRecord): StoredLease {
    if (this.#stored !== undefined) throw conflict("there is one");
    return this.#put(record);
  }

  update(from: StoredLease, record: LeaseRecord): StoredLease {
    if (this.#stored === undefined) throw new MetaMasterError("KubeNotFound", "there is no lease");
    if (this.#stored.resourceVersion !== from.resourceVersion) throw conflict("it was modified");
    return this.#put(record);
  }

  /** As an update without a resource version would. */
  overwrite(record: LeaseRecord): StoredLease {
    return this.#put(record);
  }

  #put(record: LeaseRecord): StoredLease {
    if (record.holder !== this.#stored?.record.holder) this.transfers += 1;
    this.#stored = { resourceVersion: String(++this.#version), record, object: {} };
    return this.#stored;
  }
}

function conflict(why: string): MetaMasterError {
  return new MetaMasterError("KubeConflict", `the lease: ${why}`);
}

/** The Lease as seen by one process over an unreliable network. */
export class SimulatedLeases implements LeaseStore {
  readonly #server: LeaseServer;
  readonly #end: NetworkEnd;

  constructor(server: LeaseServer, end: NetworkEnd) {
    this.#server = server;
    this.#end = end;
  }

  /** Takes no time on an open route: it is asked once, and a delay would change every seed. */
  async locate(signal: AbortSignal): Promise<LeaseLocation> {
    const { location } = this.#server;
    if (this.#end.route.state === "open") return location;
    return await this.#call("read the namespace", signal, () => location);
  }

  read(signal: AbortSignal): Promise<StoredLease | undefined> {
    return this.#call("read the lease", signal, () => this.#server.stored);
  }

  create(record: LeaseRecord, signal: AbortSignal): Promise<StoredLease> {
    return this.#call("create the lease", signal, () => this.#server.create(record));
  }

  update(from: StoredLease, record: LeaseRecord, signal: AbortSignal): Promise<StoredLease> {
    return this.#call("update the lease", signal, () => this.#server.update(from, record));
  }

  #call<T>(what: string, signal: AbortSignal, effect: () => T): Promise<T> {
    return callOver(this.#end, { what, codes: "Kube", signal, effect: async () => effect() });
  }
}
