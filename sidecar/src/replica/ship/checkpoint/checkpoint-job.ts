import { hasCode } from "../../../base/errors.ts";
import type { FileSystem } from "../../../base/file-system.ts";
import { EXTRA_FILES } from "../../disk/files/extra-files.ts";
import type { Listings } from "../../disk/files/listing.ts";
import { CutOutdated, type Cut } from "../source/cut.ts";
import type { Links } from "../source/links.ts";
import type { ShippedDatabase } from "../source/shipped-database.ts";
import {
  appendCheckpoint,
  closePlan,
  tablesOf,
  type AppendCheckpointDeps,
  type CheckpointKind,
  type CheckpointPlan,
} from "./append-checkpoint.ts";
import { planDatabase, type DatabasePlan, type PlannedTable } from "./database-plan.ts";
import { planExtraFiles, type ExtraFilePlan } from "./extra-file-plan.ts";
import { PlanLinks, type KeptLinks } from "./plan-links.ts";
import type { Upload, Uploaded } from "./uploader.ts";

export interface CheckpointRequest {
  readonly kind: CheckpointKind;
  readonly cut: Cut;
  /** Whose MANIFESTs it carries. */
  readonly databases: readonly ShippedDatabase[];
  /** Does it carry the extra files? */
  readonly extraFiles: boolean;
  readonly requirement: number;
}

export interface CheckpointJobDeps extends AppendCheckpointDeps {
  readonly fs: FileSystem;
  readonly listings: Listings;
  readonly links: Links;
  readonly kept: KeptLinks;
}

/** One checkpoint, from its plan to the log: links its tables, uploads them, appends its group. */
export class CheckpointJob {
  readonly plan: CheckpointPlan;
  readonly #links: PlanLinks;
  readonly #deps: CheckpointJobDeps;
  readonly #uploaded = new Map<PlannedTable, Uploaded>();
  #isClosed = false;

  private constructor(plan: CheckpointPlan, links: PlanLinks, deps: CheckpointJobDeps) {
    this.plan = plan;
    this.#links = links;
    this.#deps = deps;
    deps.uploader.planned.add(this.#uploaded);
  }

  /**
   * Throws `CutOutdated` if a table goes before it is linked. The links that were made stay for the
   * next plan.
   */
  static async plan(request: CheckpointRequest, deps: CheckpointJobDeps): Promise<CheckpointJob> {
    const databases: DatabasePlan[] = [];
    let extraFiles: ExtraFilePlan | undefined;
    const { kind, cut, requirement } = request;
    const { kept } = deps;
    const links = new PlanLinks(deps.links);
    const planDeps = { fs: deps.fs, listings: deps.listings, shipped: deps.shipped, links };
    await kept.only(
      deps
        .databases()
        .map(({ manifest }) => manifest.generation)
        .join(),
    );
    try {
      for (const database of request.databases) {
        const part = cut.databases.get(database.name);
        const plan = part && (await planDatabase(database, part, planDeps));
        if (plan !== undefined) databases.push(plan);
      }
      if (request.extraFiles) {
        const { signal } = deps.appendQueue;
        const extraDeps = {
          ...planDeps,
          extraFiles: deps.extraFiles,
          uploader: deps.uploader,
          signal,
        };
        extraFiles = await planExtraFiles(cut.extraFiles, extraDeps);
      }
      // A checkpoint of some databases leaves the links that one of all databases needs.
      if (kind !== "dependent") await kept.release();
      return new CheckpointJob({ kind, cut, requirement, databases, extraFiles }, links, deps);
    } catch (error) {
      await closePlan({ kind, cut, requirement, databases, extraFiles });
      if (error instanceof CutOutdated) kept.keep(links);
      else await links.release();
      throw error;
    }
  }

  /** Throws `CutOutdated` if a file changed. */
  async upload(signal: AbortSignal): Promise<void> {
    const byUpload = new Map(tablesOf(this.plan).map((table) => [table.upload, table]));
    const { uploader } = this.#deps;
    const awaitedPaths = new Map<Upload, string>();
    for (const { file, upload } of this.plan.extraFiles?.tables ?? []) {
      if (uploader.has(upload.stat)) continue;
      const path = file.slice(EXTRA_FILES.length + 1);
      awaitedPaths.set(upload, path);
      uploader.awaited.add(path, upload.stat.size);
    }

    try {
      await uploader.all([...byUpload.keys()], signal, (upload, uploaded) => {
        const table = byUpload.get(upload);
        if (table !== undefined) this.#uploaded.set(table, uploaded);
        const path = awaitedPaths.get(upload);
        if (path !== undefined) uploader.awaited.remove(path);
      });
    } catch (error) {
      throw hasCode(error, "FileChanged") || hasCode(error, "FileNotFound")
        ? new CutOutdated(String(error))
        : error;
    }
  }

  /**
   * Throws `CutOutdated` if another checkpoint came first. False if there was nothing to append.
   */
  append(): Promise<boolean> {
    return appendCheckpoint(this.plan, this.#uploaded, this.#deps);
  }

  async close(): Promise<void> {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#deps.uploader.planned.delete(this.#uploaded);
    await closePlan(this.plan);
    await this.#links.release();
  }
}
