import { problemSources, type Problem, type ProblemSource } from "../../../api/src/problems.ts";
import type { Clock } from "./clock.ts";
import { codeOf, isKind, messageWithHint } from "./errors.ts";
import type { Logger } from "./logger.ts";

/** A message may differ at each retry, by a slot or a temporary name. */
const CHANGES_LOGGED = 3;
const QUIET_MS = 60_000;

const ORDER: readonly string[] = Object.keys(problemSources);

export interface ProblemsDeps {
  readonly clock: Pick<Clock, "wallMs">;
  readonly logger: Logger;
}

/**
 * The registry of everything that is wrong with one member at the moment (docs/decisions/0054). The
 * status lists it all, and each change is logged once. A registry has one problem for each source,
 * so a part that shares its source or ends before the member takes a registry of its own with
 * `until`.
 */
export class Problems {
  readonly #deps: ProblemsDeps;
  readonly #problems = new Map<ProblemSource, Problem>();
  /** For each present problem: how many lines with its code, and when the last one was logged. */
  readonly #logged = new Map<ProblemSource, { readonly lines: number; readonly wallMs: number }>();
  readonly #watched = new Map<ProblemSource, () => unknown>();
  readonly #children = new Set<Problems>();
  #hasEnded = false;

  constructor(deps: ProblemsDeps) {
    this.#deps = deps;
  }

  /** Replaces the source's problem. `what` comes before the error's message: "Can't do this". */
  set(source: ProblemSource, error: unknown, what?: string): void {
    const { clock, logger } = this.#deps;
    const before = this.#problems.get(source);
    const message = `${what === undefined ? "" : `${what}: `}${messageWithHint(error)}`;
    if (this.#hasEnded || before?.message === message) return;
    const [severity] = problemSources[source];
    const [code, wallMs] = [codeOf(error), clock.wallMs()];
    const since = before?.since ?? new Date(wallMs).toISOString();
    this.#problems.set(source, { source, severity, code, message, since });
    const last = before?.code === code ? this.#logged.get(source) : undefined;
    if (last && last.lines >= CHANGES_LOGGED && Math.abs(wallMs - last.wallMs) < QUIET_MS) return;
    this.#logged.set(source, { lines: (last?.lines ?? 0) + 1, wallMs });
    const needsPerson = isKind(error, "invalid") || isKind(error, "corrupt");
    logger[severity === "Error" && needsPerson ? "error" : "warn"]({ err: error, source }, message);
  }

  clear(...sources: readonly ProblemSource[]): void {
    for (const source of sources) {
      const { code, since } = this.#problems.get(source) ?? {};
      if (!this.#problems.delete(source)) continue;
      this.#deps.logger.info({ source, code, since }, `The problem has ended: ${source} (${code})`);
    }
  }

  /** For a problem that follows from other state. `find` returns an error or undefined. */
  watch(source: ProblemSource, find: () => unknown): void {
    this.#watched.set(source, find);
  }

  /** A registry whose problems are listed here until `signal` aborts, so that none stays behind. */
  until(signal?: AbortSignal): Problems {
    const child = new Problems(this.#deps);
    const end = (): void => {
      this.#children.delete(child);
      child.#end();
    };
    this.#children.add(child);
    if (this.#hasEnded || signal?.aborted === true) end();
    else signal?.addEventListener("abort", end, { once: true });
    return child;
  }

  /** Asks the functions of `watch` now, and logs what has changed. */
  update(): void {
    for (const [source, find] of this.#watched) {
      const error = find();
      if (error === undefined) this.clear(source);
      else this.set(source, error);
    }
    for (const child of this.#children) child.update();
  }

  /** In the order of `problemSources`. */
  list(): readonly Problem[] {
    this.update();
    return this.#all().toSorted((a, b) => ORDER.indexOf(a.source) - ORDER.indexOf(b.source));
  }

  #all(): Problem[] {
    return [...this.#problems.values(), ...[...this.#children].flatMap((child) => child.#all())];
  }

  #end(): void {
    this.#hasEnded = true;
    this.#problems.clear();
    this.#watched.clear();
    for (const child of this.#children) child.#end();
  }
}
