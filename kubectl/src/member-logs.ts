import type { V1ContainerStatus, V1Pod } from "@kubernetes/client-node";
import { nameOf } from "../../operator/src/base/object.ts";
import { messageOf } from "../../sidecar/src/base/errors.ts";
import { isObject, tryParseJson } from "../../sidecar/src/base/text/json.ts";
import type { KubeApi } from "./kube-api.ts";

const BYTES_MAX = 4 << 20;
const READ_MS_MAX = 60_000;

export interface LogLine {
  /** From the kubelet, with nanoseconds. */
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
  #sinceTime: string;

  constructor(api: Pick<KubeApi, "text">, sinceMs: number) {
    this.#api = api;
    this.#sinceTime = new Date(sinceMs).toISOString();
  }

  /** Also reads what a container logged before its last restart. */
  async read(pods: readonly V1Pod[]): Promise<LogLine[]> {
    const runs = pods.flatMap(runsOf);
    const lines = (await Promise.all(runs.map((run) => this.#readRun(run)))).flat();
    return lines.toSorted((a, b) => compare(a.time, b.time));
  }

  async #readRun({ id, namespace, pod, container, isPrevious }: Run): Promise<LogLine[]> {
    const last = this.#last.get(id);
    if (isPrevious && last !== undefined) return [];
    const query = new URLSearchParams({
      container,
      timestamps: "true",
      sinceTime: last ?? this.#sinceTime,
      limitBytes: String(BYTES_MAX),
      ...(isPrevious ? { previous: "true" } : {}),
    });
    const path = `/api/v1/namespaces/${namespace}/pods/${pod}/log?${query.toString()}`;
    let text: string;
    try {
      text = await this.#api.text(path, { timeoutMs: READ_MS_MAX });
    } catch (error) {
      if (last !== undefined) return [];
      // Report it only once. The kubelet may have deleted the log.
      this.#last.set(id, this.#sinceTime);
      return [{ time: this.#sinceTime, pod, container, text: `(no log: ${messageOf(error)})` }];
    }
    const lines = text.split("\n").flatMap((line): LogLine[] => {
      const space = line.indexOf(" ");
      const time = line.slice(0, space);
      // `sinceTime` is rounded to whole seconds, so the last lines come again.
      if (space < 0 || (last !== undefined && compare(time, last) <= 0)) return [];
      return [{ time, pod, container, text: line.slice(space + 1) }];
    });
    this.#last.set(id, lines.at(-1)?.time ?? last ?? this.#sinceTime);
    return lines;
  }
}

interface Run {
  readonly id: string;
  readonly namespace: string;
  readonly pod: string;
  readonly container: string;
  readonly isPrevious: boolean;
}

/** The current and the previous run of each container that has run. */
function runsOf(pod: V1Pod): Run[] {
  const { initContainerStatuses = [], containerStatuses = [] } = pod.status ?? {};
  return [...initContainerStatuses, ...containerStatuses].flatMap((status) => {
    const namespace = pod.metadata?.namespace ?? "";
    const common = { namespace, pod: nameOf(pod), container: status.name };
    const previous = status.lastState?.terminated?.containerID;
    const current = currentRun(status);
    return [
      ...(previous === undefined ? [] : [{ ...common, id: previous, isPrevious: true }]),
      ...(current === undefined ? [] : [{ ...common, id: current, isPrevious: false }]),
    ];
  });
}

function currentRun({ state, containerID }: V1ContainerStatus): string | undefined {
  return state?.running === undefined && state?.terminated === undefined ? undefined : containerID;
}

/** Fractions of a second may have fewer digits, because zeros at the end are left out. */
function compare(a: string, b: string): number {
  const [x, y] = [a.replace(/Z$/, ""), b.replace(/Z$/, "")];
  return x < y ? -1 : Number(x > y);
}

/** The sidecar logs JSON; people read its message. */
export function readable(text: string): { readonly level: string; readonly message: string } {
  const line = text.startsWith("{") ? tryParseJson(text) : undefined;
  if (isObject(line) && typeof line["msg"] === "string")
    return { level: String(line["level"]), message: line["msg"] };
  return { level: "", message: text };
}
