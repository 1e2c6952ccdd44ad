import { stat, writeFile } from "node:fs/promises";
import type { CoreV1Event, V1Pod } from "@kubernetes/client-node";
import { CLUSTER_LABEL } from "../../../api/src/labels.ts";
import { KIND } from "../../../crds/src/index.ts";
import { isObject, tryParseJson } from "../../../sidecar/src/base/text/json.ts";
import { pastWallMs, type Moment } from "../../../sidecar/src/tools/cli/option-parsers.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";
import { messageOf } from "../../../sidecar/src/base/errors.ts";
import { Failure } from "../failure.ts";
import type { KubeApi } from "../kube-api.ts";
import { MemberLogs, type LogLine } from "../member-logs.ts";
import { Observer, podsPath, type Observation } from "../observe.ts";
import { plain } from "../paint.ts";
import { Redactor } from "../redact.ts";
import { statusText } from "../status-text.ts";
import { statusView } from "../status-view.ts";

const COLUMNS = 100;
const OPERATOR = "app.kubernetes.io/name=metamaster-operator";

/**
 * Writes a text file for a bug report, with the cluster's status, Kubernetes objects, events and
 * logs, and removes the secrets that `Redactor` recognizes. The logs may hold others. Prints the
 * file's path and returns the exit code 0. Throws if the file exists and is not empty.
 */
export async function reportCommand(
  context: CommandContext,
  name: string | undefined,
  {
    since,
    file,
    version,
  }: { readonly since: Moment; readonly file?: string; readonly version: string },
): Promise<number> {
  const { clock } = context;
  const sinceWallMs = pastWallMs("--since", since, context.clock.wallMs());
  const api = await context.api();
  const observation = await new Observer(api, clock, name).observe();
  const time = new Date(clock.wallMs()).toISOString();
  const path =
    file ??
    `metamaster-${observation.cluster.metadata.name}-${time.slice(0, 19).replaceAll(":", "")}.txt`;

  const objects = await fetchObjects(api, observation);
  const redactor = new Redactor(objects);
  const operators = `/api/v1/pods?labelSelector=${encodeURIComponent(OPERATOR)}`;
  const text = [
    `MetaMaster report of ${time}, kubectl-metamaster ${version}.`,
    "Values from the spec were removed. Logs may hold other secrets, so read this file before you share it.",
    section("status", redactor.text(plainStatusText(observation))),
    ...objects.map(([title, value]) =>
      section(title, JSON.stringify(redactor.object(value), undefined, 1)),
    ),
    section("events", redactor.text(await fetchEvents(api, observation.cluster.metadata.name))),
    section(
      "logs of the members",
      redactor.text(await fetchLogs(api, podsPath(observation.cluster), sinceWallMs)),
    ),
    section(
      "logs of the operator",
      redactor.text(
        await fetchLogs(
          api,
          operators,
          sinceWallMs,
          ({ text: line }) => !isAboutOthers(line, observation.cluster),
        ),
      ),
    ),
  ].join("\n");

  const found = await stat(path).catch(() => undefined);
  if (found?.isFile() === true && found.size > 0) {
    throw new Failure(`${path} already exists.`, "Remove it, or choose another file.");
  }
  await writeFile(path, text, { mode: 0o600 });
  context.printResult(
    { file: path },
    () => `Wrote ${path}. Secrets were removed, but read it before you share it.`,
  );
  return exitCodes.ok;
}

/** Returns the text below a heading with the title. */
function section(title: string, text: string): string {
  return `\n===== ${title} =====\n${text}`;
}

/** Returns the output of `status` without colors. */
function plainStatusText(observation: Observation): string {
  const options = { nowMs: observation.nowMs, columns: COLUMNS, paint: plain, flags: "" };
  return statusText(statusView(observation), options);
}

/**
 * Fetches the Kubernetes objects for the report, and returns them together with the resource and
 * the members' reports, as pairs of title and value. An object that can't be read is replaced by
 * the error's text.
 */
async function fetchObjects(
  api: KubeApi,
  { cluster, members }: Observation,
): Promise<(readonly [string, unknown])[]> {
  const { name } = cluster.metadata;
  const inNamespace = `namespaces/${api.namespace}`;
  const selector = encodeURIComponent(`${CLUSTER_LABEL}=${name}`);
  const paths: Readonly<Record<string, string>> = {
    "version of Kubernetes": "/version",
    pods: podsPath(cluster),
    StatefulSet: `/apis/apps/v1/${inNamespace}/statefulsets/${name}`,
    volumes: `/api/v1/${inNamespace}/persistentvolumeclaims?labelSelector=${selector}`,
    Lease: `/apis/coordination.k8s.io/v1/${inNamespace}/leases/${name}`,
    operator: `/apis/apps/v1/deployments?labelSelector=${encodeURIComponent(OPERATOR)}`,
  };

  const found = await Promise.all(
    Object.entries(paths).map(async ([title, path]): Promise<[string, unknown]> => [
      title,
      await api.get(path).catch((error: unknown) => `not available: ${messageOf(error)}`),
    ]),
  );
  const reports = members.map((member) => [member.name, member.report ?? "no answer"]);
  return [
    ["resource", cluster] as const,
    ["members' answers", Object.fromEntries(reports)] as const,
    ...found,
  ];
}

/**
 * Fetches the events of the cluster and of the objects that `clusterNameOf` assigns to it, such as
 * its pods, Jobs and Services, but not its volumes. Returns one line per event, oldest first, or
 * the error's text if the request fails.
 */
async function fetchEvents(api: KubeApi, name: string): Promise<string> {
  try {
    const items = await api.list<CoreV1Event>(`/api/v1/namespaces/${api.namespace}/events`);
    return items
      .filter(
        ({ involvedObject }) =>
          clusterNameOf(involvedObject.name ?? "", involvedObject.kind) === name,
      )
      .map(({ involvedObject: { kind, name: about }, lastTimestamp, eventTime, ...event }) => {
        const time = String(lastTimestamp ?? eventTime ?? "");
        return `${time} ${event.type} ${kind}/${about} ${event.reason} (${event.count ?? 1}): ${event.message}`;
      })
      .toSorted()
      .join("\n");
  } catch (error) {
    return `not available: ${messageOf(error)}`;
  }
}

/**
 * Fetches the logs of the pods at an API path, and returns the wanted lines as one text, sorted by
 * time. Returns the error's text if the pods can't be listed.
 */
async function fetchLogs(
  api: KubeApi,
  path: string,
  sinceMs: number,
  isWanted = (_line: LogLine): boolean => true,
): Promise<string> {
  try {
    const items = await api.list<V1Pod>(path);
    return (await new MemberLogs(api, sinceMs).read(items)).filter(isWanted).map(lineOf).join("\n");
  } catch (error) {
    return `not available: ${messageOf(error)}`;
  }
}

/**
 * Returns whether a line of the operator's log is about another cluster or namespace, or is
 * truncated JSON and so may be. Such a line may quote secrets that the redactor doesn't know.
 */
export function isAboutOthers(
  line: string,
  { metadata }: Pick<Observation["cluster"], "metadata">,
): boolean {
  const fields = tryParseJson(line);
  // A truncated JSON line can be about any cluster.
  if (!isObject(fields)) return line.startsWith("{");
  const [key, object, kind, namespace, name] = ["key", "object", "kind", "namespace", "name"]
    .map((field) => fields[field])
    .map((value) => (typeof value === "string" ? value : undefined));

  const [objectNamespace, objectName] = (key ?? object)?.split("/") ?? [namespace, name];
  if (objectNamespace === undefined) return false;
  if (objectNamespace !== metadata.namespace) return true;
  return objectName !== undefined && clusterNameOf(objectName, kind) !== metadata.name;
}

/**
 * Returns the name of the cluster that an object is named after, by removing a suffix such as `-0`
 * or `-primary`. A name without a known suffix is returned unchanged. The kind matters, because
 * `meta-2` can be a pod of the cluster `meta`, or another cluster.
 */
function clusterNameOf(name: string, kind: string | undefined): string {
  if (kind === KIND || kind === "StatefulSet") return name;
  // The operator logs clusters and Jobs without their kind.
  if (kind === "Job" || kind === undefined) return name.replace(/-(backup|drill)-\w+$/, "");
  if (kind === "Pod") return name.replace(/-(\d+|(backup|drill)-\w+-\w{5})$/, "");
  return name.replace(/-(primary|standby|members|backup|drill)$/, "");
}

/** Formats a log line for the report: its full timestamp, `pod/container` and its raw text. */
function lineOf({ time, pod, container, text }: LogLine): string {
  return `${time} ${pod}/${container} ${text}`;
}
