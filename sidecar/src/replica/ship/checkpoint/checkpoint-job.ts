import { posix } from "node:path";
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

/** What a checkpoint should cover. */
export interface CheckpointRequest {
  readonly kind: CheckpointKind;
  readonly cut: Cut;
  /** The databases whose MANIFESTs and tables it carries. */
  readonly databases: readonly ShippedDatabase[];
  /** Whether it carries the extra files. */
  readonly extraFiles: boolean;
  /** The `RequiredCheckpoint.version` when the cut was taken. */
  readonly requirement: number;
}

export interface CheckpointJobDeps extends AppendCheckpointDeps {
  readonly fs: FileSystem;
  readonly dataDirectory: string;
  readonly listings: Listings;
  readonly links: Links;
  readonly kept: KeptLinks;
}

/**
 * One checkpoint on its way to the log. Call `plan`, `upload` and `append` in that order, and
 * always `close` at the end.
 */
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
   * Works out what the checkpoint must carry, and returns a job that the caller must close. It
   * makes hard links to the new tables, and uploads the changed chunks of extra files.
   *
   * Throws `CutOutdated` if a file has changed, or was deleted before it was linked. The links made
   * so far then stay for the next plan.
   */
  static async plan(request: CheckpointRequest, deps: CheckpointJobDeps): Promise<CheckpointJob> {
    const databases: DatabasePlan[] = [];
    let extraFiles: ExtraFilePlan | undefined;
    const { kind, cut, requirement } = request;
    const { kept } = deps;
    const links = new PlanLinks(deps.links);
    const planDeps = { fs: deps.fs, listings: deps.listings, shipped: deps.shipped, links };
    const generations = deps.databases().map(({ manifest }) => manifest.generation);
    await kept.releaseIfOutdated(generations.join());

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

      // A dependent checkpoint covers only some databases, so it leaves the kept links for a
      // checkpoint of all.
      if (kind !== "dependent") await kept.release();
      return new CheckpointJob({ kind, cut, requirement, databases, extraFiles }, links, deps);
    } catch (error) {
      await closePlan({ kind, cut, requirement, databases, extraFiles });
      if (error instanceof CutOutdated) kept.keep(links);
      else await links.release();
      throw error;
    }
  }

  /**
   * Uploads the planned tables that the bucket lacks. Throws `CutOutdated` if a file has changed or
   * is gone.
   */
  async upload(signal: AbortSignal): Promise<void> {
    const byUpload = new Map(tablesOf(this.plan).map((table) => [table.upload, table]));
    const { uploader } = this.#deps;
    const awaitedPaths = this.#reportAwaited();

    try {
      await uploader.uploadAll([...byUpload.keys()], signal, (upload, uploaded) => {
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

  /** Whether each of the databases' small files fits into a piece. All else can be split. */
  get fitsPieces(): boolean {
    const { appendQueue } = this.#deps;
    const operations = this.plan.databases.flatMap(({ small }) => small);
    return operations.every((each) =>
      appendQueue.fitsPiece({ kind: "checkpoint", operations: [each], sequences: [], more: true }),
    );
  }

  /**
   * Tells the status for which of the planned tables new writes wait, and returns their paths
   * relative to the data directory.
   */
  #reportAwaited(): ReadonlyMap<Upload, string> {
    const { uploader, dataDirectory } = this.#deps;
    const paths = new Map<Upload, string>();
    if (this.plan.kind === "background") return paths;

    for (const { file, upload } of this.plan.extraFiles?.tables ?? []) {
      if (uploader.has(upload.stat)) continue;
      const path = file.slice(EXTRA_FILES.length + 1);
      paths.set(upload, path);
      uploader.awaited.add(path, upload.stat.size);
    }
    for (const { database, tables } of this.plan.databases) {
      for (const { upload } of tables) {
        if (uploader.has(upload.stat)) continue;
        const path = posix.relative(dataDirectory, `${database.location.path}/${upload.file}`);
        paths.set(upload, path);
        uploader.awaited.addTable(path, upload.stat.size);
      }
    }
    return paths;
  }

  /**
   * Hands the uploaded checkpoint to the log writer. Returns false if there was nothing to append.
   * Throws `CutOutdated` if the plan is out of date, for example because another checkpoint came
   * first.
   */
  append(): Promise<boolean> {
    return appendCheckpoint(this.plan, this.#uploaded, this.#deps);
  }

  /**
   * Closes the job's MANIFESTs, releases its hard links, and lets the uploader discard its unused
   * objects. A second call does nothing.
   */
  async close(): Promise<void> {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#deps.uploader.planned.delete(this.#uploaded);
    await closePlan(this.plan);
    await this.#links.release();
  }
}
