/** Builds the YAML that `metamaster init` writes: a configuration file, or a MetaMasterCluster. */
import { Document, isMap, isScalar, isSeq } from "yaml";
import wrapAnsi from "wrap-ansi";
import { GROUP, VERSION } from "../../../../api/src/group.ts";
import { DEFAULTS } from "../../../../api/src/settings.ts";
import { itemsOf, fieldsOf, isObject } from "../../base/text/json.ts";
import { isLoopback } from "../../runtime/config/address.ts";
import { configSchema } from "../../runtime/config/config-schema.ts";
import { formatDuration } from "../../runtime/config/units.ts";
import { patternsFor } from "./late-databases.ts";
import { isMachineSpecific, type ProxiedPort, type Recommendation } from "./recommendation.ts";
import type { Observation } from "./watch.ts";

type Settings = Readonly<Record<string, unknown>>;

const COMMENT_COLUMNS = 95;
/** Settings that have the same name and form in a resource. */
const IN_SPEC = [
  "durability",
  "barrier",
  "restoreInPlace",
  "exclude",
  "databases",
  "harmlessFilters",
  "health",
];
const PEER_EXAMPLE = " peer:\n   address: 10.0.0.5:8399";

/** Everything from which `metamaster init` builds its output. */
export interface Proposal {
  /** What the user has given. It wins over what was observed. */
  readonly given: Settings;
  readonly observation: Observation;
  readonly recommendation: Recommendation;
  readonly proxies: readonly ProxiedPort[];
  /** The items that the setting `unproxied` needs in addition to the user's. */
  readonly unproxied: readonly string[];
}

/**
 * Returns the user's settings, completed with proxies, further listeners, exclusions, patterns for
 * databases and a health check. The defaults that protect the data are spelled out, so that the
 * reader knows of them.
 */
function settingsOf(proposal: Proposal): Settings {
  const { given, observation, recommendation, proxies } = proposal;
  const unproxied = [...itemsOf(given["unproxied"]), ...proposal.unproxied];
  const { health, exclude, barrier } = given;
  const hasCheck = isObject(health) && ["exec", "http", "tcp"].some((key) => key in health);
  const excluded: unknown[] = [
    ...itemsOf(exclude),
    ...observation.exclusions.map(({ glob }) => glob),
  ];
  const patterns = patternsFor(observation.lateDatabases);
  const databases = [...new Set([...itemsOf(given["databases"]), ...patterns])];
  const checks = { ...(!hasCheck && observation.health), ...(isObject(health) && health) };
  return {
    ...given,
    durability: recommendation.durability,
    ...(proxies.length > 0 && { proxy: proxies }),
    ...(unproxied.length > 0 && { unproxied }),
    barrier: { waitFor: DEFAULTS.barrier.waitFor, ...(isObject(barrier) && barrier) },
    restoreInPlace: configSchema.shape.restoreInPlace.parse(given["restoreInPlace"]),
    ...(excluded.length > 0 && { exclude: excluded }),
    ...(databases.length > 0 && { databases }),
    ...(Object.keys(checks).length > 0 && { health: checks }),
  };
}

/** Returns the paragraphs of the YAML comment above each setting, by the setting's name. */
function commentsOf({ recommendation: { reason, risks } }: Proposal): Record<string, string[]> {
  return {
    member: ["Each member needs a name of its own. Without this line it is the host name."],
    peer: ["Change `address` on each machine, to the one under which the others reach it."],
    dataDirectory: ["Everything in it is replicated, unless it is in `exclude`."],
    http: ["A load balancer asks `remoteAddress` for /primary. Any caller can read the metrics."],
    durability: [reason, ...risks.map((risk) => `NOT PROTECTED: ${risk}`)],
    proxy: [
      'Clients must connect to `listen`. To admit other machines, use the form "*:PORT" there. The master itself must listen only on loopback.',
    ],
    unproxied: [
      "The master also listens here, where no reply is held. If clients write to one of these, turn it off or give it a `proxy`.",
    ],
    barrier: ["With `Standby`, a write is durable on two members' disks, or else in the bucket."],
    restoreInPlace: ["`Allow` permits an undo, which is safe unless the master has data nodes."],
    exclude: ["Not replicated. Remove a line if the master needs that file after a failover."],
    databases: [
      "The master may create and delete databases that match a pattern at any time. Remove a pattern if the master's paths are fixed, so that a wrong path is noticed.",
    ],
    health: ["If this check fails, the master is restarted, or another member takes over."],
  };
}

/** Returns the proposed configuration file as YAML with comments. */
export function configText(proposal: Proposal): string {
  const document = new Document(settingsOf(proposal));
  document.commentBefore = comment([
    "Written by `metamaster init`. Copy it to each machine, and run `metamaster run -- COMMAND`.",
    "`metamaster config explain` shows all other settings.",
  ]);

  const { detection, leaseDuration } = configSchema.shape.failover.parse(
    proposal.given["failover"],
  );
  if (!("peer" in proposal.given) && detection > 0 && detection < leaseDuration) {
    const hint = `For faster writes, and to notice a lost primary after ${formatDuration(detection)} instead of ${formatDuration(leaseDuration)}, give each member the address at which the others reach it:`;
    document.comment = `${comment([hint])}\n${PEER_EXAMPLE}`;
  }

  annotate(document.contents, commentsOf(proposal), proposal);
  return document.toString({ lineWidth: 0 });
}

/** How the master ran on this machine, which the proposed pod template repeats. */
export interface Container {
  readonly command: readonly string[];
  readonly workingDir: string;
  /** Absolute. */
  readonly dataDirectory: string;
}

/**
 * Returns the proposed MetaMasterCluster as YAML with comments. Its container uses the paths of
 * this machine, because the master's command may contain them.
 */
export function resourceText(proposal: Proposal, container: Container): string {
  const settings = settingsOf(proposal);
  const { command, workingDir, dataDirectory } = container;
  const { url, region, endpoint } = fieldsOf(settings["bucket"]);
  const used = proposal.observation.ports.filter(({ hasClients }) => hasClients);
  const ports = used.map(({ port }) => ({ name: `tcp-${port}`, containerPort: port }));
  const master = { name: "master", image: "YOUR-IMAGE", command, workingDir, ports };

  const spec = {
    replicas: 3,
    bucket: { url, region, endpoint },
    dataDirectory,
    ...Object.fromEntries(IN_SPEC.map((key) => [key, settings[key]])),
    template: { spec: { containers: [master] } },
    volumeClaimTemplate: { spec: { resources: { requests: { storage: "10Gi" } } } },
  };
  const document = new Document({
    apiVersion: `${GROUP}/${VERSION}`,
    kind: "MetaMasterCluster",
    metadata: { name: settings["cluster"] },
    spec,
  });

  // Clients reach the master through the proxy, which connects over loopback, or else directly.
  const hasProxy = proposal.recommendation.durability === "OnReply";
  const wanted = hasProxy ? "127.0.0.1" : "0.0.0.0";
  const local = used.filter(
    (port) => isMachineSpecific(port) || (!hasProxy && isLoopback(port.host)),
  );
  const comments = {
    ...commentsOf(proposal),
    bucket: ["Add `credentials`, unless the pods have a workload identity."],
    template: [
      "Set the image, and adapt the paths to it. Clients connect to the Service <name>-primary.",
      ...local.map(
        ({ host, port }) => `Let the master listen on ${wanted}:${port}, not on ${host}.`,
      ),
    ],
  };
  annotate(document.get("spec"), comments, proposal);
  return document.toString({ lineWidth: 0 });
}

/** Attaches `comments` to the keys of a YAML map node, and a reason to each suggested exclusion. */
function annotate(map: unknown, comments: Record<string, string[]>, proposal: Proposal): void {
  const reasons = new Map(proposal.observation.exclusions.map((each) => [each.glob, each.reason]));
  for (const { key, value } of isMap(map) ? map.items : []) {
    if (!isScalar(key)) continue;
    const lines = comments[String(key.value)];
    if (lines !== undefined) key.commentBefore = comment(lines);

    if (key.value !== "exclude" || !isSeq(value)) continue;
    for (const item of value.items.filter(isScalar)) {
      const reason = reasons.get(String(item.value));
      if (reason !== undefined) item.comment = ` ${reason}`;
    }
  }
}

/** Wraps paragraphs into the lines of a YAML comment. The YAML library adds the `#`. */
function comment(paragraphs: readonly string[]): string {
  return paragraphs
    .flatMap((text) => wrapAnsi(text, COMMENT_COLUMNS).split("\n"))
    .map((line) => ` ${line}`)
    .join("\n");
}
