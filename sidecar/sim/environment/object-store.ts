import type { ByteSource, ListedObject, ListPage } from "../../src/bucket/bucket.ts";
import { fullKey, normalizePrefix } from "../../src/bucket/keys.ts";
import { listLimit } from "../../src/bucket/limits.ts";
import { MemoryBucket } from "../../src/bucket/testing/memory-bucket.ts";
import type { LateListings } from "./late-listings.ts";

export interface StoreChange {
  readonly who: string;
  readonly what: "created" | "replaced" | "deleted";
  readonly key: string;
  readonly bytes: Uint8Array;
}

/** Requests of one process, as the store executes them. */
export interface StoreView {
  putIfAbsent(key: string, bytes: Uint8Array): Promise<"created" | "exists">;
  put(key: string, source: ByteSource): Promise<void>;
  get(
    key: string,
    call: {
      readonly maxBytes: number;
      readonly range?: { readonly offset: number; readonly length: number } | undefined;
      /**
       * Flips the bit at this position, a fraction of the response, unless this process already got
       * a damaged response for this object.
       */
      readonly flipAt?: number;
    },
  ): Promise<Uint8Array | undefined>;
  head(key: string): Promise<number | undefined>;
  list(
    prefix: string,
    call: { readonly startAfter?: string | undefined; readonly limit?: number | undefined },
  ): Promise<ListPage>;
  delete(key: string): Promise<void>;
}

/** The whole bucket, with the prefixes of all clusters. */
export class BackingStore {
  readonly url = "memory://simulation";
  readonly objects: MemoryBucket;

  /** `wallMs`: the store's clock. */
  constructor(wallMs: () => number = () => 0) {
    this.objects = new MemoryBucket(this.url, wallMs);
  }
}

/**
 * One cluster's prefix of the bucket: strongly consistent, like S3 and GCS, unless it has
 * `lateListings`. Every change is reported to `onChange`.
 */
export class ObjectStore {
  readonly url: string;
  readonly #prefix: string;
  readonly #objects: MemoryBucket;
  readonly #damaged = new Set<string>();
  readonly #foreign = new Set<string>();
  /** Foreign objects that a trim may delete, because they have a name that MetaMaster uses. */
  readonly #strays = new Set<string>();
  readonly #onChange: (change: StoreChange) => void;
  readonly #lateListings: LateListings | undefined;
  onGet: ((who: string, key: string) => void) | undefined;

  constructor(
    onChange: (change: StoreChange) => void,
    backingStore = new BackingStore(),
    prefix = "",
    lateListings?: LateListings,
  ) {
    this.#onChange = onChange;
    this.#lateListings = lateListings;
    this.#objects = backingStore.objects;
    this.#prefix = normalizePrefix(prefix);
    this.url = prefix === "" ? backingStore.url : `${backingStore.url}/${prefix}`;
  }

  /** All objects but foreign ones, in key order; the bytes are not copied. */
  entries(): [string, Uint8Array][] {
    const own = this.#prefix;
    const all = this.#objects.entries();
    const below: [string, Uint8Array][] =
      own === ""
        ? all
        : all
            .filter(([key]) => key.startsWith(own))
            .map(([key, bytes]) => [key.slice(own.length), bytes]);
    return this.#foreign.size === 0 ? below : below.filter(([key]) => !this.#foreign.has(key));
  }

  /** Another program writes these objects. */
  addForeign(keys: readonly string[]): void {
    for (const key of keys) {
      this.#foreign.add(key);
      // Not `fullKey`, which accepts only names that MetaMaster would use.
      this.#objects.poke(this.#prefix + key, Buffer.from("foreign"));
    }
  }

  /** Another program writes an object with a name that MetaMaster uses. False: it exists. */
  addStray(key: string, bytes: Uint8Array): boolean {
    if (this.#objects.entries().some(([each]) => each === this.#prefix + key)) return false;
    this.#foreign.add(key);
    this.#strays.add(key);
    this.#objects.poke(this.#prefix + key, bytes);
    return true;
  }

  /** Foreign objects that were deleted. */
  get deletedForeign(): readonly string[] {
    const keys = new Set(this.#objects.entries().map(([key]) => key));
    return [...this.#foreign].filter(
      (key) => !keys.has(this.#prefix + key) && !this.#strays.has(key),
    );
  }

  /** The store replaces its objects by these, without a request. */
  revertTo(entries: readonly (readonly [string, Uint8Array])[]): void {
    const kept = new Map(entries);
    for (const [key] of this.entries()) {
      if (!kept.has(key)) void this.#objects.delete(fullKey(this.#prefix, key), {});
    }
    for (const [key, bytes] of entries) this.#objects.poke(fullKey(this.#prefix, key), bytes);
  }

  as(who: string): StoreView {
    const objects = this.#objects;
    const own = this.#prefix;
    const full = (key: string): string => fullKey(own, key);
    const changed = (what: StoreChange["what"], key: string, bytes: Uint8Array): void => {
      if (what === "created") this.#lateListings?.created(key);
      this.#onChange({ who, what, key, bytes });
    };
    return {
      putIfAbsent: async (key, bytes) => {
        const outcome = await objects.putIfAbsent(full(key), bytes, {});
        if (outcome === "created") changed("created", key, bytes);
        return outcome;
      },
      put: async (key, source) => {
        const existed = (await objects.head(full(key), {})) !== undefined;
        await objects.put(full(key), source, {});
        changed(existed ? "replaced" : "created", key, await source.read(0, source.size));
      },
      get: async (key, { maxBytes, range, flipAt }) => {
        this.onGet?.(who, key);
        const bytes = await objects.get(full(key), { maxBytes, range });
        const once = `${who} ${key}`;
        const damage =
          flipAt !== undefined &&
          bytes !== undefined &&
          bytes.length > 0 &&
          !this.#damaged.has(once);
        if (!damage) return bytes;
        this.#damaged.add(once);
        const bit = Math.floor(flipAt * bytes.length * 8);
        bytes[bit >>> 3] = (bytes[bit >>> 3] ?? 0) ^ (1 << (bit & 7));
        return bytes;
      },
      head: (key) => objects.head(full(key), {}),
      list: (prefix, call) => this.#list(prefix, call),
      delete: async (key) => {
        const found = await objects.list(full(key), { limit: 1 });
        await objects.delete(full(key), {});
        const [object] = found.objects;
        if (object?.key !== full(key)) return;
        this.#lateListings?.deleted({ ...object, key });
        changed("deleted", key, new Uint8Array(0));
      },
    };
  }

  async #list(
    prefix: string,
    { startAfter, limit }: Parameters<StoreView["list"]>[1],
  ): Promise<ListPage> {
    const late = this.#lateListings;
    if (late === undefined) return await this.#listNow(prefix, startAfter, limit);
    const existing: ListedObject[] = [];
    for (let from = startAfter; ;) {
      const { objects, more } = await this.#listNow(prefix, from);
      existing.push(...objects);
      if (!more) break;
      from = objects.at(-1)?.key;
    }
    const shown = late.view(existing, prefix, startAfter);
    const objects = shown.slice(0, listLimit({ limit }));
    return { objects, more: objects.length < shown.length };
  }

  async #listNow(prefix: string, startAfter?: string, limit?: number): Promise<ListPage> {
    const own = this.#prefix;
    const from = startAfter === undefined ? {} : { startAfter: own + startAfter };
    const page = await this.#objects.list(own + prefix, { ...from, limit });
    if (own === "") return page;
    return {
      ...page,
      objects: page.objects.map((each) => ({ ...each, key: each.key.slice(own.length) })),
    };
  }
}
