import type { ListedObject } from "../../src/bucket/bucket.ts";
import type { SeededRandom } from "./seeded-random.ts";

export interface LateListingsDeps {
  readonly nowMs: () => number;
  readonly random: SeededRandom;
  /** Each change appears in listings after a time up to this one, independently of the others. */
  readonly delayMsMax: number;
}

/**
 * The listings of a store that updates them late, like old S3 and some replicated stores. Reads and
 * conditional puts see every change at once.
 */
export class LateListings {
  readonly #deps: LateListingsDeps;
  /** New objects that are not listed yet, with the time at which they will be. */
  readonly #hidden = new Map<string, number>();
  /** Deleted objects that are still listed. */
  readonly #ghosts = new Map<string, { readonly object: ListedObject; readonly untilMs: number }>();

  constructor(deps: LateListingsDeps) {
    this.#deps = deps;
  }

  created(key: string): void {
    if (!this.#ghosts.delete(key)) this.#hidden.set(key, this.#laterMs());
  }

  deleted(object: ListedObject): void {
    if (!this.#hidden.delete(object.key)) {
      this.#ghosts.set(object.key, { object, untilMs: this.#laterMs() });
    }
  }

  /** What a listing of `prefix` shows, sorted by key. `objects` are those that exist. */
  view(objects: readonly ListedObject[], prefix: string, startAfter = ""): ListedObject[] {
    const nowMs = this.#deps.nowMs();
    for (const [key, untilMs] of this.#hidden) if (untilMs <= nowMs) this.#hidden.delete(key);
    for (const [key, { untilMs }] of this.#ghosts) if (untilMs <= nowMs) this.#ghosts.delete(key);
    const ghosts = [...this.#ghosts.values()]
      .map(({ object }) => object)
      .filter(({ key }) => key.startsWith(prefix) && key > startAfter);
    return [...objects.filter(({ key }) => !this.#hidden.has(key)), ...ghosts].toSorted((a, b) =>
      a.key < b.key ? -1 : 1,
    );
  }

  #laterMs(): number {
    const { nowMs, random, delayMsMax } = this.#deps;
    return nowMs() + random.float() * delayMsMax;
  }
}
