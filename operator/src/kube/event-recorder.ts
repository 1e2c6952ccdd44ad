import { FIELD_MANAGER } from "../../../api/src/labels.ts";
import type { Clock } from "../../../sidecar/src/base/clock.ts";
import type { Logger } from "../../../sidecar/src/base/logger.ts";
import { digestOf } from "../base/digest.ts";
import { keyOf, nameOf, type KubeObject } from "../base/object.ts";
import type { Writer } from "./writer.ts";

/** The content of a Kubernetes Event that the operator wants to record. */
export interface RecordedEvent {
  readonly type: "Normal" | "Warning";
  /** One word, for programs. */
  readonly reason: string;
  readonly message: string;
  /**
   * Tells apart two actions that have the same text, such as the replacement of a pod in two
   * rollouts, so that the second isn't dropped as a repeat. Events about a state don't set it.
   */
  readonly step?: string | undefined;
}

const REPEAT_MS = 10 * 60_000;
const MESSAGE_CHARS_MAX = 1000;

/** Records events about objects, which `kubectl describe` shows, and logs them. */
export class EventRecorder {
  readonly #writer: Pick<Writer, "createEvent">;
  readonly #clock: Pick<Clock, "monotonicMs" | "wallMs">;
  readonly #logger: Logger;
  /** When each of the latest events was recorded. */
  readonly #recent = new Map<string, number>();

  constructor(
    writer: Pick<Writer, "createEvent">,
    clock: Pick<Clock, "monotonicMs" | "wallMs">,
    logger: Logger,
  ) {
    this.#writer = writer;
    this.#clock = clock;
    this.#logger = logger;
  }

  /**
   * Logs an event and creates it in the API server. If that request fails, it only logs a warning.
   * Does nothing if the same event was recorded in the last ten minutes, so that a flapping state
   * doesn't flood the API server.
   */
  async record(about: KubeObject, event: RecordedEvent): Promise<void> {
    const { type, reason, step = "" } = event;
    const message = event.message.slice(0, MESSAGE_CHARS_MAX);
    if (this.#checkAndRememberRepeat(digestOf([about.kind, keyOf(about), reason, step, message]))) {
      return;
    }

    const fields = { object: keyOf(about), kind: about.kind, reason };
    this.#logger[type === "Warning" ? "warn" : "info"](fields, message);
    try {
      await this.#writer.createEvent(about.metadata?.namespace ?? "default", {
        ...this.#body(about),
        type,
        reason,
        message,
      });
    } catch (error) {
      this.#logger.warn({ ...fields, err: error }, "Can't write the event above to the API server");
    }
  }

  /**
   * Returns true if an event with this digest was recorded in the last ten minutes. Otherwise it
   * remembers the digest and returns false. It also forgets older digests.
   */
  #checkAndRememberRepeat(event: string): boolean {
    const nowMs = this.#clock.monotonicMs();
    for (const [each, recordedMs] of this.#recent) {
      if (nowMs - recordedMs >= REPEAT_MS) this.#recent.delete(each);
    }
    if (this.#recent.has(event)) return true;
    this.#recent.set(event, nowMs);
    return false;
  }

  /** Builds the fields of an Event that say which object it is about, who reports it, and when. */
  #body(about: KubeObject): Parameters<Writer["createEvent"]>[1] {
    const { apiVersion = "", kind = "", metadata = {} } = about;
    const { uid, namespace = "default" } = metadata;
    const name = nameOf(about);
    const now = new Date(this.#clock.wallMs());
    return {
      metadata: { generateName: `${name}-`, namespace },
      involvedObject: { apiVersion, kind, name, namespace, ...(uid === undefined ? {} : { uid }) },
      source: { component: FIELD_MANAGER },
      reportingComponent: FIELD_MANAGER,
      reportingInstance: process.env["POD_NAME"] ?? FIELD_MANAGER,
      firstTimestamp: now,
      lastTimestamp: now,
      count: 1,
    };
  }
}
