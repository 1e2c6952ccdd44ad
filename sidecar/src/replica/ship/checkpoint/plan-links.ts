import type { Links } from "../source/links.ts";

/**
 * The hard links that keep one checkpoint's files readable if the master deletes them. They are
 * released together.
 */
export class PlanLinks {
  readonly #links: Links;
  readonly #held: { readonly folder: string; readonly file: string }[] = [];

  constructor(links: Links) {
    this.#links = links;
  }

  /** Returns the path of the hard link for this file, whether or not the link exists. */
  pathOf(folder: string, file: string): string {
    return this.#links.pathOf(folder, file);
  }

  /**
   * Makes or shares a hard link to `original`, holds it until `release`, and returns its path. With
   * `mayDiffer`, an existing link is replaced if it points to another file.
   */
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

  /**
   * Releases all links of this checkpoint. A link is deleted unless another checkpoint holds it.
   */
  async release(): Promise<void> {
    for (const { folder, file } of this.#held.splice(0)) await this.#links.release(folder, file);
  }
}

/**
 * Keeps the hard links of plans that became outdated before all their tables were linked. The next
 * plan links only what is new, so it succeeds however fast the master compacts. The links are valid
 * only while every database keeps its MANIFEST, because after that a name may belong to another
 * file.
 */
export class KeptLinks {
  readonly #plans: PlanLinks[] = [];
  #manifests = "";

  /** Takes over the links of an outdated plan, and holds them until `release`. */
  keep(links: PlanLinks): void {
    this.#plans.push(links);
  }

  /**
   * Releases all kept links if `manifests`, which identifies the current MANIFESTs, differs from
   * the last call.
   */
  async releaseIfOutdated(manifests: string): Promise<void> {
    if (manifests !== this.#manifests) await this.release();
    this.#manifests = manifests;
  }

  /** Releases all kept links. A link is deleted unless a checkpoint holds it. */
  async release(): Promise<void> {
    for (const links of this.#plans.splice(0)) await links.release();
  }
}
