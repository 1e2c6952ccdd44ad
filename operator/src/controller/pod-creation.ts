import type { Clock } from "../../../sidecar/src/base/clock.ts";
import type { Logger } from "../../../sidecar/src/base/logger.ts";
import type { EventReader, PodOwner } from "../kube/event-reader.ts";

/** Kubernetes normally creates pods within this time. */
const CREATION_MS = 5000;
const CHECK_EVERY_MS = 15_000;

export interface PodCreationDeps {
  readonly events: Pick<EventReader, "podCreationError">;
  readonly clock: Pick<Clock, "monotonicMs" | "wallMs">;
  readonly logger: Logger;
}

/**
 * Finds out why the pods of a StatefulSet are missing. Kubernetes validates their template only
 * when it creates a pod, and reports errors (an invalid field, Pod Security, a quota) only in
 * events. They are read every 15 s while pods are missing.
 */
export class PodCreation {
  readonly #deps: PodCreationDeps;
  #missingSinceMs: number | undefined;
  #checkedMs = -Infinity;
  #error: string | undefined;

  constructor(deps: PodCreationDeps) {
    this.#deps = deps;
  }

  /** `owner`: the object whose pods are missing; undefined: none is missing. */
  async errorOf(owner: PodOwner | undefined): Promise<string | undefined> {
    const { events, clock, logger } = this.#deps;
    if (owner === undefined) {
      this.#missingSinceMs = undefined;
      this.#error = undefined;
      return undefined;
    }
    const nowMs = clock.monotonicMs();
    this.#missingSinceMs ??= nowMs;
    const isDue =
      nowMs - this.#missingSinceMs >= CREATION_MS && nowMs - this.#checkedMs >= CHECK_EVERY_MS;
    if (!isDue) return this.#error;
    this.#checkedMs = nowMs;
    try {
      this.#error = await events.podCreationError(owner, clock.wallMs());
    } catch (error) {
      logger.warn({ err: error, ...owner }, "Can't read the events about missing pods, retrying");
    }
    return this.#error;
  }
}
