import type { V1ContainerStatus, V1Pod } from "@kubernetes/client-node";
import { nameOf } from "../../operator/src/base/object.ts";
import { messageOf } from "../../sidecar/src/base/errors.ts";
import { isObject, tryParseJson } from "../../sidecar/src/base/text/json.ts";
import type { KubeApi } from "./kube-api.ts";

const READ_MS_MAX = 60_000;

/** One line of a container's log. */
export interface LogLine {
  /** The kubelet's timestamp, in RFC 3339 with nanoseconds. */
  readonly time: string;
  readonly pod: string;
  readonly container: string;
  readonly text: string;
}

/** Reads the logs of all containers, sorted by time. Repeated calls return only new lines. */
export class MemberLogs {
  readonly #api: Pick<KubeApi, "text">;
  /** The time of the last line, by container ID. */
  readonly #last = new Map<string, string>();
  /** The IDs of the containers whose log was requested after they had exited. */
  readonly #finished = new Set<string>();
  #sinceTime: string;

  /** Creates a reader for the lines from the wall-clock time `sinceMs` on. */
  constructor(api: Pick<KubeApi, "text">, sinceMs: number) {
    this.#api = api;
    this.#sinceTime = new Date(sinceMs).toISOString();
  }

  /**
   * Fetches the log lines of all containers in these pods that no earlier call has returned, sorted
   * by time. Includes what a container logged before its last restart. It doesn't throw if a log
   * can't be read, but returns a line with the error if that was the first request for this log.
   */
  async read(pods: readonly V1Pod[]): Promise<LogLine[]> {
    const runs = pods.flatMap(runsOf);
    const lines = (await Promise.all(runs.map((run) => this.#readRun(run)))).flat();
    return lines.toSorted((a, b) => compareTimestamps(a.time, b.time));
  }

  /**
   * Fetches the new log lines of one run of a container, and remembers the time of the last line.
   * If the first request for a run fails, returns one line with the error. Later failures return no
   * lines. A run before a restart is requested only once, even if that fails.
   */
  async #readRun({ id, namespace, pod, container, isPrevious }: Run): Promise<LogLine[]> {
    if (this.#finished.has(id)) return [];
    if (isPrevious) this.#finished.add(id);
    const last = this.#last.get(id);

    // `limitBytes` would drop the newest lines. The kubelet's log rotation already limits the size,
    // to 10 MiB by default.
    const query = new URLSearchParams({
      container,
      timestamps: "true",
      sinceTime: last ?? this.#sinceTime,
      ...(isPrevious ? { previous: "true" } : {}),
    });
    const path = `/api/v1/namespaces/${namespace}/pods/${pod}/log?${query.toString()}`;
    let text: string;
    try {
      text = await this.#api.text(path, { timeoutMs: READ_MS_MAX });
    } catch (error) {
      if (last !== undefined) return [];
      // Report the error only once, because the kubelet may have deleted the log.
      this.#last.set(id, this.#sinceTime);
      return [{ time: this.#sinceTime, pod, container, text: `(no log: ${messageOf(error)})` }];
    }

    const lines = text.split("\n").flatMap((line): LogLine[] => {
      const space = line.indexOf(" ");
      const time = line.slice(0, space);
      // `sinceTime` is rounded to whole seconds, so the last lines come again.
      if (space < 0 || (last !== undefined && compareTimestamps(time, last) <= 0)) return [];
      return [{ time, pod, container, text: line.slice(space + 1) }];
    });
    this.#last.set(id, lines.at(-1)?.time ?? last ?? this.#sinceTime);
    return lines;
  }
}

/** One run of a container, from its start to its exit. */
interface Run {
  readonly id: string;
  readonly namespace: string;
  readonly pod: string;
  readonly container: string;
  readonly isPrevious: boolean;
}

/** Lists the previous and the current run of each container of a pod, as far as they exist. */
function runsOf(pod: V1Pod): Run[] {
  const { initContainerStatuses = [], containerStatuses = [] } = pod.status ?? {};
  return [...initContainerStatuses, ...containerStatuses].flatMap((status) => {
    const namespace = pod.metadata?.namespace ?? "";
    const common = { namespace, pod: nameOf(pod), container: status.name };
    const previous = status.lastState?.terminated?.containerID;
    const current = currentRunId(status);
    return [
      ...(previous === undefined ? [] : [{ ...common, id: previous, isPrevious: true }]),
      ...(current === undefined ? [] : [{ ...common, id: current, isPrevious: false }]),
    ];
  });
}

/** Returns the ID of a running or terminated container, and undefined while it waits to start. */
function currentRunId({ state, containerID }: V1ContainerStatus): string | undefined {
  return state?.running === undefined && state?.terminated === undefined ? undefined : containerID;
}

/**
 * Compares two kubelet timestamps for an ascending sort. It ignores the final `Z`, because trailing
 * zeros are omitted and the fractions can therefore differ in length.
 */
function compareTimestamps(a: string, b: string): number {
  const x = a.replace(/Z$/, "");
  const y = b.replace(/Z$/, "");
  return x < y ? -1 : Number(x > y);
}

/**
 * Extracts the level and the message from a JSON log line, as the sidecar writes them. Any other
 * line is returned as the message, with an empty level.
 */
export function parseLogLine(text: string): { readonly level: string; readonly message: string } {
  const line = text.startsWith("{") ? tryParseJson(text) : undefined;
  if (isObject(line) && typeof line["msg"] === "string") {
    const { level } = line;
    return { level: typeof level === "string" ? level : "", message: line["msg"] };
  }
  return { level: "", message: text };
}
