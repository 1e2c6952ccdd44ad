/**
 * The shapes that other people's StatefulSets have. Each is the tutorial's Kvrocks with some traits
 * added, so that a scenario can combine them.
 */
import type {
  V1Container,
  V1PodSpec,
  V1Service,
  V1StatefulSet,
  V1StatefulSetSpec,
} from "@kubernetes/client-node";
import { parseAllDocuments, stringify } from "yaml";
import { textOf } from "../../docs/documents.ts";

/** The parts of the tutorial's manifest that a trait may change. */
export interface Parts {
  readonly services: V1Service[];
  readonly set: V1StatefulSet;
  readonly spec: V1StatefulSetSpec;
  readonly pod: V1PodSpec;
  readonly master: V1Container;
  /** Further objects of the manifest. */
  readonly others: object[];
}

/** Changes a manifest in place. */
export type Trait = (parts: Parts) => void;

const DATA = "/var/lib/kvrocks";
const SERVE = "exec kvrocks --bind 0.0.0.0 --log-dir stdout --dir";

/** Returns the objects of the tutorial's manifest with these traits. */
export function objectsWith(...traits: readonly Trait[]): Parts {
  const documents = parseAllDocuments(textOf("examples/kvrocks-statefulset.yaml"));
  const [service, set] = documents.map((each): unknown => each.toJS()) as [
    V1Service,
    V1StatefulSet,
  ];
  const spec = set.spec!;
  const pod = spec.template.spec!;
  const parts = { services: [service], set, spec, pod, master: pod.containers[0]!, others: [] };
  for (const trait of traits) trait(parts);
  return parts;
}

/** Returns the text of the tutorial's manifest with these traits. */
export function manifestWith(...traits: readonly Trait[]): string {
  const { others, services, set } = objectsWith(...traits);
  const options = { aliasDuplicateObjects: false };
  return [...others, ...services, set].map((each) => stringify(each, options)).join("---\n");
}

/** The pods have DNS names such as `kvrocks-0.peers`, and there is no other Service. */
export const headlessOnly: Trait = ({ services: [service], spec }) => {
  service!.metadata = { name: "peers" };
  Object.assign(service!.spec!, { clusterIP: "None", publishNotReadyAddresses: true });
  spec.serviceName = "peers";
};

/** The master looks up its own DNS name, and keeps its data in a folder with its pod's name. */
export const usesItsName: Trait = ({ master }) => {
  master.env = [{ name: "POD", valueFrom: { fieldRef: { fieldPath: "metadata.name" } } }];
  const lookUp = "until getent hosts $POD.peers; do sleep 1; done";
  master.command = ["sh", "-c", `${lookUp}; ${SERVE} ${DATA}/$POD-$HOSTNAME`];
};

/** A second container is ready only while the master answers. */
export const exporter: Trait = ({ pod, master }) => {
  const command = ["sh", "-c", "trap exit TERM; sleep 86400 & wait"];
  const { image = "", readinessProbe = {} } = master;
  pod.containers.push({ name: "exporter", image, command, readinessProbe });
};

/** The pod mounts a directory of its node. */
export const hostPath: Trait = ({ pod, master }) => {
  pod.volumes = [{ name: "node", hostPath: { path: "/var/log" } }];
  master.volumeMounts!.push({ name: "node", mountPath: "/node", readOnly: true });
};

/** The master mounts only a folder of its volume. */
export const subPath: Trait = ({ master }) => {
  master.volumeMounts![0]!.subPath = "db";
};

/** A second claim has a file without which the master doesn't start a second time. */
export const secondClaim: Trait = ({ spec, master }) => {
  const claims = spec.volumeClaimTemplates!;
  claims.push({ metadata: { name: "journal" }, spec: claims[0]!.spec! });
  master.volumeMounts!.push({ name: "journal", mountPath: "/journal" });
  const check = `if [ -e ${DATA}/db ]; then cat /journal/id; else echo 1 >/journal/id; fi`;
  master.command = ["sh", "-ec", `${check}; ${SERVE} ${DATA}`];
};

/** There are three pods, each with data of its own. */
export const group: Trait = ({ spec }) => {
  spec.replicas = 3;
};

/** The master doesn't start without a Secret of its manifest. */
export const needsSecret: Trait = ({ master, others }) => {
  const metadata = { name: "kvrocks-settings" };
  others.push({ apiVersion: "v1", kind: "Secret", metadata, stringData: { TZ: "UTC" } });
  master.envFrom = [{ secretRef: metadata }];
};

/** The data is on a claim that is not from a template, as with a chart's `existingClaim`. */
export const existingClaim: Trait = ({ spec, pod, others }) => {
  const { metadata, spec: claim } = spec.volumeClaimTemplates!.shift()!;
  const claimName = "existing";
  others.push({
    apiVersion: "v1",
    kind: "PersistentVolumeClaim",
    metadata: { name: claimName },
    spec: claim,
  });
  pod.volumes = [
    ...(pod.volumes ?? []),
    { name: metadata!.name!, persistentVolumeClaim: { claimName } },
  ];
  if (spec.volumeClaimTemplates!.length === 0) delete spec.volumeClaimTemplates;
};
