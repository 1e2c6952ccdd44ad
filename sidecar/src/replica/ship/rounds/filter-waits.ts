import type { Clock } from "../../../base/clock.ts";
import { messageWithHint, MetaMasterError } from "../../../base/errors.ts";
import type { Logger } from "../../../base/logger.ts";
import { WAIT_SECONDS_MAX } from "../checkpoint/awaited-files.ts";

/**
 * Tells the user when writes wait for the tables of a compaction because of its filter, and how to
 * declare that filter harmless. The first wait for each filter is logged, and a long wait also
 * shows in the status.
 */
export class FilterWaits {
  readonly #declared: readonly string[];
  readonly #deps: { readonly clock: Clock; readonly logger: Logger };
  readonly #logged = new Set<string>();
  /** The filters for which writes wait now, and since when (monotonic). */
  #wait: { readonly filters: readonly string[]; readonly sinceMs: number } | undefined;

  /** `declared` is the setting `harmlessFilters`. */
  constructor(
    declared: readonly string[],
    deps: { readonly clock: Clock; readonly logger: Logger },
  ) {
    this.#declared = declared;
    this.#deps = deps;
  }

  /** Awaits `shipping`, which uploads the work of these filters. There may be none. */
  async during(filters: readonly string[], shipping: Promise<void>): Promise<void> {
    if (filters.length === 0) return await shipping;

    if (filters.some((name) => !this.#logged.has(name))) {
      for (const name of filters) this.#logged.add(name);
      const error = this.#errorFor(filters);
      this.#deps.logger.warn({ err: error }, messageWithHint(error));
    }
    this.#wait = { filters, sinceMs: this.#deps.clock.monotonicMs() };
    try {
      await shipping;
    } finally {
      this.#wait = undefined;
    }
  }

  /** Returns the error `WritesDelayed` while a filter has held up writes for too long. */
  get problem(): Error | undefined {
    if (this.#wait === undefined) return undefined;
    const waitedMs = this.#deps.clock.monotonicMs() - this.#wait.sinceMs;
    return waitedMs > 1000 * WAIT_SECONDS_MAX ? this.#errorFor(this.#wait.filters) : undefined;
  }

  #errorFor(filters: readonly string[]): MetaMasterError {
    const declaration = JSON.stringify([...this.#declared, ...filters]);
    return new MetaMasterError(
      "WritesDelayed",
      `New writes wait until the master's new tables are uploaded, because the compaction filter ${filters.join(" or ")} may have removed rows that must not come back after a failover.`,
      {
        hint: `If the master's reads already hide all that this filter removes, add this line to the configuration or the spec: harmlessFilters: ${declaration}`,
      },
    );
  }
}
