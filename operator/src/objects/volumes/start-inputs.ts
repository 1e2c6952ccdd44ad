import type {
  V1Container,
  V1KeyToPath,
  V1PodSpec,
  V1Volume,
  V1VolumeMount,
} from "@kubernetes/client-node";
import {
  INPUTS_DIRECTORY,
  KEY_FILE_PREFIX,
  REFRESH_ANNOTATION,
  REFRESH_FILE,
  REQUIRED_DIRECTORY,
} from "../../../../api/src/start-inputs.ts";
import type { Spec } from "../../../../crds/src/index.ts";
import { fieldRef } from "../metamaster-container.ts";
import { allContainers, userPodSpec } from "../user-pod.ts";

/** A Secret or ConfigMap that a container reads, or one of its keys. */
interface Input {
  readonly kind: "secret" | "configMap";
  readonly name: string | undefined;
  readonly key?: string | undefined;
  /** The file that a volume makes of `key`. */
  readonly path?: string | undefined;
  /** The container also starts without it. */
  readonly optional?: boolean | undefined;
}

/** The volumes with the copies of the start inputs, and their mounts in the sidecar. */
export interface InputCopies {
  readonly volumes: readonly V1Volume[];
  readonly mounts: readonly V1VolumeMount[];
}

/**
 * Builds a volume for each Secret and ConfigMap that the user's containers read only at their start
 * (see api/src/start-inputs.ts). It has only the keys that they use. `gate: HoldStart` needs none,
 * because the containers then start only when their member becomes primary.
 */
export function inputCopies(spec: Spec): InputCopies {
  const inputs = spec.gate === "HoldStart" ? [] : startInputs(userPodSpec(spec));
  return copiesOf(inputs, INPUTS_DIRECTORY, "metamaster-input");
}

/** Builds a volume for each Secret and ConfigMap without which a user's container can't start. */
export function requiredCopies(spec: Spec): InputCopies {
  const pod = userPodSpec(spec);
  const inputs = allContainers(pod).flatMap((container) => [
    ...environmentInputs(container),
    ...listOf(container.volumeMounts).flatMap((mount) => mountInputs(pod, mount)),
  ]);
  const required = inputs.filter(({ name, optional }) => typeof name === "string" && !optional);
  return copiesOf(required, REQUIRED_DIRECTORY, "metamaster-required");
}

/** Builds one volume per object, whose name begins with `prefix`, and its mount in `directory`. */
function copiesOf(inputs: readonly Input[], directory: string, prefix: string): InputCopies {
  const folders = [...new Set(inputs.map(folderOf))];
  return {
    volumes: folders.map((folder, index) =>
      volumeWith(
        `${prefix}-${index}`,
        inputs.filter((each) => folderOf(each) === folder),
      ),
    ),
    mounts: folders.map((folder, index) => ({
      name: `${prefix}-${index}`,
      mountPath: `${directory}/${folder}`,
      readOnly: true,
    })),
  };
}

function folderOf({ kind, name }: Input): string {
  return `${kind}.${name}`.slice(0, 255);
}

/** Builds the volume for `inputs`, which all belong to the same Secret or ConfigMap. */
function volumeWith(name: string, inputs: readonly Input[]): V1Volume {
  const { kind = "secret", name: object } = inputs[0] ?? {};
  const isWhole = inputs.some(({ key }) => key === undefined);
  const keys = new Set(inputs.flatMap(({ key }) => key ?? []));
  const items = isWhole ? {} : { items: [...keys].map((key) => ({ key, path: key })) };
  // The kubelet empties an optional volume if its object is deleted.
  const copy = { [kind]: { name: object, optional: true, ...items } };
  const required = new Set(inputs.flatMap(({ key, optional }) => (optional ? [] : (key ?? []))));
  const files = [...required].map((key, index) => ({ key, path: `${KEY_FILE_PREFIX}${index}` }));
  const copies = [copy];
  if (files.length > 0) copies.push({ [kind]: { name: object, optional: true, items: files } });
  const marker = {
    path: REFRESH_FILE,
    ...fieldRef(`metadata.annotations['${REFRESH_ANNOTATION}']`),
  };
  return { name, projected: { sources: [...copies, { downwardAPI: { items: [marker] } }] } };
}

/** Lists what the pod's containers read only once. An init container reads all its mounts once. */
function startInputs(pod: V1PodSpec): Input[] {
  const inputs = allContainers(pod).flatMap((container) => {
    const runsOnce = !pod.containers.includes(container) && container.restartPolicy !== "Always";
    const mounted = listOf(container.volumeMounts)
      .filter(({ subPath, subPathExpr }) => runsOnce || subPath || subPathExpr)
      .flatMap((mount) => mountInputs(pod, mount));
    return [...environmentInputs(container), ...mounted];
  });
  return inputs.filter(({ name }) => typeof name === "string");
}

function environmentInputs({ env, envFrom }: V1Container): Input[] {
  return [
    ...listOf(env).flatMap(({ valueFrom }): Input[] => [
      { kind: "secret", name: undefined, ...valueFrom?.secretKeyRef },
      { kind: "configMap", name: undefined, ...valueFrom?.configMapKeyRef },
    ]),
    ...listOf(envFrom).flatMap(({ secretRef, configMapRef }): Input[] => [
      { kind: "secret", name: undefined, ...secretRef },
      { kind: "configMap", name: undefined, ...configMapRef },
    ]),
  ];
}

/** Lists the objects or keys that a mount shows to its container. */
function mountInputs(pod: V1PodSpec, { name, subPath }: V1VolumeMount): Input[] {
  const { secret, configMap, projected } = pod.volumes?.find((each) => each.name === name) ?? {};
  const inputs = [
    ...keysOf("secret", secret?.secretName, secret),
    ...keysOf("configMap", configMap?.name, configMap),
    ...listOf(projected?.sources).flatMap((source) => [
      ...keysOf("secret", source.secret?.name, source.secret),
      ...keysOf("configMap", source.configMap?.name, source.configMap),
    ]),
  ];

  const selected = (subPath ?? "").split("/").filter((part) => part !== "" && part !== ".");
  if (selected.length === 0) return inputs;
  return inputs
    .map((each) => ({ key: selected[0], path: selected[0], ...each }))
    .filter(({ path }) => `${path}/`.startsWith(`${selected.join("/")}/`));
}

/** Returns one input for each of a volume's `items`, or one for the whole object without them. */
function keysOf(
  kind: Input["kind"],
  name: string | undefined,
  source: { readonly items?: V1KeyToPath[]; readonly optional?: boolean } | undefined,
): Input[] {
  const whole = { kind, name, optional: source?.optional };
  const listed = listOf(source?.items).map(({ key, path }) => ({ ...whole, key, path }));
  return listed.length > 0 ? listed : [whole];
}

/** Returns the items of a list in the user's template, which the API server validates only later. */
function listOf<T>(list: readonly T[] | undefined): readonly T[] {
  return Array.isArray(list) ? list.filter((each) => each !== null) : [];
}
