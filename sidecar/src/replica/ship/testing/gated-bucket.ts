import type { ByteSource, CallOptions } from "../../../bucket/bucket.ts";
import { MemoryBucket } from "../../../bucket/testing/memory-bucket.ts";

/** Puts of tables wait while it is closed. */
export class GatedBucket extends MemoryBucket {
  waiting = 0;
  /** While it is set, puts fail with it. */
  refusal: Error | undefined;
  #gate: { readonly promise: Promise<void>; readonly resolve: () => void } | undefined;

  shut(): void {
    this.#gate = Promise.withResolvers<void>();
  }

  open(): void {
    this.#gate?.resolve();
    this.#gate = undefined;
  }

  override async put(key: string, source: ByteSource, call: CallOptions): Promise<void> {
    if (this.refusal !== undefined) throw this.refusal;
    this.waiting++;
    if (this.#gate !== undefined) await Promise.race([this.#gate.promise, abortOf(call.signal)]);
    await super.put(key, source, call);
  }
}

function abortOf(signal: AbortSignal | undefined): Promise<never> {
  return new Promise((_, reject) => {
    if (signal?.aborted === true) reject(signal.reason);
    signal?.addEventListener("abort", () => reject(signal.reason), { once: true });
  });
}
