import { problemSources, type Problem, type ProblemSource } from "../../../api/src/problems.ts";
import type { Clock } from "./clock.ts";
import { codeOf, isKind, messageWithHint } from "./errors.ts";
import type { Logger } from "./logger.ts";

/**
 * How many messages of one problem are logged before it is limited to one per `QUIET_MS`. A message
 * may differ at each retry, by a slot or a temporary name.
 */
const CHANGES_LOGGED = 3;
const QUIET_MS = 60_000;

const ORDER: readonly string[] = Object.keys(problemSources);

/** What `Problems` needs to date and log its changes. */
export interface ProblemsDeps {
  readonly clock: Pick<Clock, "wallMs">;
  readonly logger: Logger;
}

/**
 * The registry of everything that is wrong with one member at the moment. The status lists all
 * problems, and their changes are logged.
 *
 * A registry holds at most one problem for each source. A component that shares its source with
 * another, or that stops before the member does, creates a child registry with `childUntil`.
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

  /**
   * Records `error` as the current problem of `source`, and logs it if its message is new. After
   * three lines with the same code, it logs at most one per minute. `what` precedes the error's
   * message, such as "Can't do this". Does nothing once this registry has ended.
   */
  set(source: ProblemSource, error: unknown, what?: string): void {
    const { clock, logger } = this.#deps;
    const before = this.#problems.get(source);
    const prefix = what === undefined ? "" : `${what}: `;
    const message = `${prefix}${messageWithHint(error)}`;
    if (this.#hasEnded || before?.message === message) return;

    const [severity] = problemSources[source];
    const code = codeOf(error);
    const wallMs = clock.wallMs();
    const since = before?.since ?? new Date(wallMs).toISOString();
    this.#problems.set(source, { source, severity, code, message, since });

    const last = before?.code === code ? this.#logged.get(source) : undefined;
    if (last && last.lines >= CHANGES_LOGGED && Math.abs(wallMs - last.wallMs) < QUIET_MS) return;
    this.#logged.set(source, { lines: (last?.lines ?? 0) + 1, wallMs });
    const needsPerson = isKind(error, "invalid") || isKind(error, "corrupt");
    logger[severity === "Error" && needsPerson ? "error" : "warn"]({ err: error, source }, message);
  }

  /** Removes the problems of these sources, if they have any, and logs that each has ended. */
  clear(...sources: readonly ProblemSource[]): void {
    for (const source of sources) {
      const { code, since } = this.#problems.get(source) ?? {};
      if (!this.#problems.delete(source)) continue;
      this.#deps.logger.info({ source, code, since }, `The problem has ended: ${source} (${code})`);
    }
  }

  /**
   * Registers a check for a problem that follows from other state. Each `update` or `list` calls
   * `find`, which returns an error, or undefined if there is no problem.
   */
  watch(source: ProblemSource, find: () => unknown): void {
    this.#watched.set(source, find);
  }

  /**
   * Creates a child registry, whose problems this one lists too. They are discarded when `signal`
   * aborts or this registry ends, so that a stopped component leaves no problem behind.
   */
  childUntil(signal?: AbortSignal): Problems {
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

  /** Runs the checks of `watch`, also in child registries, and sets or clears their problems. */
  update(): void {
    for (const [source, find] of this.#watched) {
      const error = find();
      if (error === undefined) this.clear(source);
      else this.set(source, error);
    }
    for (const child of this.#children) child.update();
  }

  /**
   * Runs `update`, which may log, and returns all problems of this registry and its children in the
   * order of `problemSources`.
   */
  list(): readonly Problem[] {
    this.update();
    return this.#all().toSorted((a, b) => ORDER.indexOf(a.source) - ORDER.indexOf(b.source));
  }

  /** Returns the recorded problems of this registry and of all registries below it. */
  #all(): Problem[] {
    return [...this.#problems.values(), ...[...this.#children].flatMap((child) => child.#all())];
  }

  /**
   * Silently discards all problems and checks, also of the children, and accepts no new problems.
   */
  #end(): void {
    this.#hasEnded = true;
    this.#problems.clear();
    this.#watched.clear();
    for (const child of this.#children) child.#end();
  }
}
