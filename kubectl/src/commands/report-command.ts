import { stat, writeFile } from "node:fs/promises";
import type { CoreV1Event, V1Pod } from "@kubernetes/client-node";
import { CLUSTER_LABEL } from "../../../api/src/labels.ts";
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

/** Writes everything that helps to find a bug into one text file, without secrets. */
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
  const objects = await objectsOf(api, observation);
  const redactor = new Redactor(objects);
  const operators = `/api/v1/pods?labelSelector=${encodeURIComponent(OPERATOR)}`;
  const text = [
    `MetaMaster report of ${time}, kubectl-metamaster ${version}.`,
    "Values from the spec were removed. Logs may hold other secrets: read it before you share it.",
    section("status", redactor.text(screen(observation))),
    ...objects.map(([title, value]) =>
      section(title, JSON.stringify(redactor.object(value), undefined, 1)),
    ),
    section("events", redactor.text(await eventsOf(api, observation.cluster.metadata.name))),
    section(
      "logs of the members",
      redactor.text(await logsOf(api, podsPath(observation.cluster), sinceWallMs)),
    ),
    section(
      "logs of the operator",
      redactor.text(
        await logsOf(
          api,
          operators,
          sinceWallMs,
          ({ text: line }) => !isAboutOthers(line, observation.cluster),
        ),
      ),
    ),
  ].join("\n");
  const found = await stat(path).catch(() => undefined);
  if (found?.isFile() === true && found.size > 0)
    throw new Failure(`${path} already exists.`, "Remove it, or choose another file.");
  await writeFile(path, text, { mode: 0o600 });
  context.result(
    { file: path },
    () => `Wrote ${path}. Secrets were removed, but read it before you share it.`,
  );
  return exitCodes.ok;
}

function section(title: string, text: string): string {
  return `\n===== ${title} =====\n${text}`;
}

function screen(observation: Observation): string {
  const options = { nowMs: observation.nowMs, columns: COLUMNS, paint: plain, flags: "" };
  return statusText(statusView(observation), options);
}

/** Each with its title. */
async function objectsOf(
  api: KubeApi,
  { cluster, members }: Observation,
): Promise<(readonly [string, unknown])[]> {
  const { name } = cluster.metadata;
  const inNamespace = `namespaces/${api.namespace}`;
  const own = `labelSelector=${encodeURIComponent(`${CLUSTER_LABEL}=${name}`)}`;
  const paths: Readonly<Record<string, string>> = {
    "version of Kubernetes": "/version",
    pods: podsPath(cluster),
    StatefulSet: `/apis/apps/v1/${inNamespace}/statefulsets/${name}`,
    volumes: `/api/v1/${inNamespace}/persistentvolumeclaims?${own}`,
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

/** Of the cluster and everything that is named after it, such as its pods. */
async function eventsOf(api: KubeApi, name: string): Promise<string> {
  try {
    const items = await api.list<CoreV1Event>(`/api/v1/namespaces/${api.namespace}/events`);
    return items
      .filter(({ involvedObject }) => `${involvedObject.name}-`.startsWith(`${name}-`))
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

async function logsOf(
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

/** The operator's lines about other clusters may quote their secrets, which are not known here. */
function isAboutOthers(line: string, { metadata }: Observation["cluster"]): boolean {
  const own = `${metadata.namespace ?? ""}/${metadata.name}-`;
  const key = /"(?:key|object)":"([^"]*)"/.exec(line)?.[1];
  const namespace = /"namespace":"([^"]*)"/.exec(line)?.[1] ?? metadata.namespace;
  return key === undefined ? namespace !== metadata.namespace : !`${key}-`.startsWith(own);
}

function lineOf({ time, pod, container, text }: LogLine): string {
  return `${time} ${pod}/${container} ${text}`;
}
