/**
 * The rule: through the containers that the operator adds, the master can reach no Secret or
 * ConfigMap of the user's that its own container wasn't given. It shares their process namespace
 * and their user, so it can read all their files and variables.
 *
 * The dimensions are who has the object, how that container gets it, what the master has of the
 * same object, and the gate.
 */
import type { V1Container, V1PodSpec, V1VolumeProjection } from "@kubernetes/client-node";
import { expect, test } from "@jest/globals";
import { KEEPER_PREFIX } from "../../../../api/src/image-keepers.ts";
import { testCluster } from "../../testing/test-cluster.ts";
import { podTemplate } from "../stateful-set.ts";
import { allContainers } from "../user-pod.ts";

type Kind = "secret" | "configMap";

/** The object `private` has the keys `admin` and `client`. */
const KEYS = ["admin", "client"];

function volumesOf(kind: Kind): object[] {
  const items = [{ key: "admin", path: "password" }];
  const name = kind === "secret" ? { secretName: "private" } : { name: "private" };
  return [
    { name: "whole", [kind]: name },
    { name: "items", [kind]: { ...name, items } },
    { name: "optional", [kind]: { ...name, optional: true } },
    { name: "projected", projected: { sources: [{ [kind]: { name: "private" } }] } },
    { name: "projected-items", projected: { sources: [{ [kind]: { name: "private", items } }] } },
  ];
}

function mount(name: string, fields: object = {}): object {
  return { volumeMounts: [{ name, mountPath: "/private", ...fields }] };
}

function variable(kind: Kind, key: string): object {
  return { env: [{ name: "KEY", valueFrom: { [`${kind}KeyRef`]: { name: "private", key } } }] };
}

/** The ways in which another container gets the key `admin`. */
const WAYS: Record<string, (kind: Kind) => object> = {
  env: (kind) => variable(kind, "admin"),
  envFrom: (kind) => ({ envFrom: [{ [`${kind}Ref`]: { name: "private" } }] }),
  "a volume": () => mount("whole"),
  "a volume with items": () => mount("items"),
  "an optional volume": () => mount("optional"),
  "a subPath": () => mount("whole", { subPath: "admin" }),
  "a subPathExpr": () => mount("whole", { subPathExpr: "$(NAME)" }),
  "a projected volume": () => mount("projected"),
  "a projected volume with items": () => mount("projected-items", { subPath: "password" }),
};

/** What the master has of the same object, and the keys that the sidecar may have then. */
const MASTERS: Record<string, [(kind: Kind) => object, string[]]> = {
  nothing: [() => ({}), []],
  "another key in env": [(kind) => variable(kind, "client"), ["client"]],
  "another key by subPath": [() => mount("whole", { subPath: "client" }), ["client"]],
  "another key by subPathExpr": [() => mount("whole", { subPathExpr: "$(NAME)" }), []],
};

const HOLDERS: Record<string, (container: object, master: object) => object> = {
  "an init container": (init, master) => ({ initContainers: [init], containers: [master] }),
  "a native sidecar": (init, master) => ({
    initContainers: [{ ...init, restartPolicy: "Always" }],
    containers: [master],
  }),
  "another container": (other, master) => ({ containers: [other, master] }),
};

/** Returns the keys of `private` that a container has in its variables or in a mounted volume. */
function keysIn(container: V1Container, pod: V1PodSpec): string[] {
  const { env, envFrom, volumeMounts = [] } = container;
  if (JSON.stringify([env, envFrom]).includes("private")) return KEYS;
  return (pod.volumes ?? [])
    .filter(({ name }) => volumeMounts.some((each) => each.name === name))
    .flatMap((volume): V1VolumeProjection[] => volume.projected?.sources ?? [volume])
    .filter((source) => JSON.stringify(source).includes('"private"'))
    .flatMap(
      ({ secret, configMap }) => (secret ?? configMap)?.items?.map(({ key }) => key) ?? KEYS,
    );
}

/** Renders the pod, and returns the keys of `private` that the operator's containers have. */
function keysInReach(gate: string, kind: Kind, containers: object): string[] {
  const template = { spec: { ...containers, volumes: volumesOf(kind) } };
  const cluster = testCluster({ gate, masterContainer: "master", template });
  const { spec: pod } = podTemplate(cluster, { image: "metamaster", restartedAt: undefined });
  const added = allContainers(pod!).filter(({ name }) => !["master", "other"].includes(name));
  expect(added.filter(({ name }) => !name.startsWith(KEEPER_PREFIX))).toHaveLength(2);
  return [...new Set(added.flatMap((each) => keysIn(each, pod!)))];
}

const cells = Object.keys(HOLDERS).flatMap((holder) =>
  Object.keys(WAYS).flatMap((way) => Object.keys(MASTERS).map((has) => [holder, way, has])),
);

test.each(cells)("if %s gets a key by %s, a master with %s can't reach it", (holder, way, has) => {
  const [masterOf, copied] = MASTERS[has]!;
  for (const kind of ["secret", "configMap"] as const) {
    const other = { name: "other", ...WAYS[way]!(kind) };
    const containers = HOLDERS[holder]!(other, { name: "master", ...masterOf(kind) });
    expect(keysInReach("HoldProcess", kind, containers)).toEqual(copied);
    expect(keysInReach("RoleAware", kind, containers)).toEqual(copied);
    expect(keysInReach("HoldStart", kind, containers)).toEqual([]);
  }
});
