import type { Links } from "../source/links.ts";

/** The links that one checkpoint needs. They are released together. */
export class PlanLinks {
  readonly #links: Links;
  readonly #held: { readonly folder: string; readonly file: string }[] = [];

  constructor(links: Links) {
    this.#links = links;
  }

  pathOf(folder: string, file: string): string {
    return this.#links.pathOf(folder, file);
  }

  async acquire(
    folder: string,
    file: string,
    original: string,
    mayDiffer = false,
  ): Promise<string> {
    const path = await this.#links.acquire(folder, file, original, mayDiffer);
    this.#held.push({ folder, file });
    return path;
  }

  /** Removes a link to the wrong file at once. The next `acquire` makes a new one. */
  async drop(folder: string, file: string): Promise<void> {
    await this.#links.drop(folder, file);
  }

  async release(): Promise<void> {
    for (const { folder, file } of this.#held.splice(0)) await this.#links.release(folder, file);
  }
}

/**
 * Links of plans that were out of date before all their tables were linked. The next plan links
 * only what is new, so it succeeds however fast the master compacts. They are valid while every
 * database keeps its MANIFEST; after that a name may belong to another file.
 */
export class KeptLinks {
  readonly #plans: PlanLinks[] = [];
  #manifests = "";

  keep(links: PlanLinks): void {
    this.#plans.push(links);
  }

  /** Releases the links that were made under other MANIFESTs. */
  async only(manifests: string): Promise<void> {
    if (manifests !== this.#manifests) await this.release();
    this.#manifests = manifests;
  }

  async release(): Promise<void> {
    for (const links of this.#plans.splice(0)) await links.release();
  }
}
