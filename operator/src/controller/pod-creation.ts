import type { V1StatefulSet } from "@kubernetes/client-node";
import { GROUP } from "../../../api/src/group.ts";
import type { Clock } from "../../../sidecar/src/base/clock.ts";
import type { Logger } from "../../../sidecar/src/base/logger.ts";
import { keyOf, nameOf } from "../base/object.ts";
import type { Writer } from "../kube/writer.ts";
import type { Member } from "../members/member.ts";
import { creationObstacle, type ReplacementDeps } from "./placement/replacement-obstacle.ts";

/** Kubernetes normally creates pods within this time. */
const CREATION_MS = 5000;
const CHECK_EVERY_MS = 15_000;
/**
 * An annotation on the StatefulSet that makes Kubernetes retry the creation of a pod. It retries
 * when the StatefulSet changes, and otherwise only after up to 16 minutes.
 */
const RETRY_ANNOTATION = `${GROUP}/retry-at`;

export interface PodCreationDeps extends ReplacementDeps {
  readonly writer: Pick<Writer, "patch">;
  readonly clock: Pick<Clock, "monotonicMs" | "wallMs">;
  readonly logger: Logger;
}

/**
 * Finds out why a pod of a StatefulSet is missing, such as an invalid field, Pod Security or a
 * quota. It uses dry runs, because Kubernetes' own events remain after their cause is gone.
 */
export class PodCreation {
  readonly #deps: PodCreationDeps;
  #dueMs: number | undefined;
  #error: string | undefined;

  constructor(deps: PodCreationDeps) {
    this.#deps = deps;
  }

  /**
   * Returns why the first missing pod can't be created, or undefined if no pod is missing or no
   * cause is known. It makes a dry run after 5 s and then every 15 s, and returns the last result
   * in between. Once the cause is gone, it annotates the StatefulSet so that Kubernetes retries at
   * once. A failed check is only logged.
   */
  async checkMissingPods(
    set: V1StatefulSet | undefined,
    members: readonly Member[],
  ): Promise<string | undefined> {
    const { writer, clock, logger } = this.#deps;
    const ordinals = Array.from({ length: set?.spec?.replicas ?? 0 }, (_, ordinal) => ordinal);
    const missing = ordinals.find((each) => !members.some(({ ordinal }) => ordinal === each));
    if (set === undefined || missing === undefined) {
      this.#dueMs = undefined;
      this.#error = undefined;
      return undefined;
    }

    const nowMs = clock.monotonicMs();
    this.#dueMs ??= nowMs + CREATION_MS;
    if (nowMs < this.#dueMs) return this.#error;
    this.#dueMs = nowMs + CHECK_EVERY_MS;

    try {
      const error = await creationObstacle(`${nameOf(set)}-${missing}`, set, this.#deps);
      const annotations = { [RETRY_ANNOTATION]: new Date(clock.wallMs()).toISOString() };
      if (error === undefined && this.#error !== undefined) {
        await writer.patch(set, { metadata: { annotations } });
      }
      this.#error = error;
    } catch (error) {
      logger.warn({ err: error, key: keyOf(set) }, "Can't check why a pod is missing, retrying");
    }
    return this.#error;
  }
}
