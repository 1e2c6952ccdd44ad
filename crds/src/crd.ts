import { GROUP, VERSION } from "../../api/src/group.ts";
import { KIND, NAME_MAX, PLURAL, SHORT_NAME } from "./constants.ts";
import { runKinds } from "./run-status.ts";
import { spec } from "./spec.ts";
import { status } from "./status.ts";
import { structural, type Structural } from "./structural-schema.ts";

/** The columns of `kubectl get mmc`. Those with `priority: 1` appear only with `-o wide`. */
const columns = [
  {
    name: "Primary",
    type: "string",
    jsonPath: ".status.primary",
    description: "The pod of the primary.",
  },
  {
    name: "Ready",
    type: "integer",
    jsonPath: ".status.readyReplicas",
    description: "The number of members that are the primary or follow it.",
  },
  {
    name: "Desired",
    type: "integer",
    jsonPath: ".spec.replicas",
    description: "The desired number of members.",
  },
  {
    name: "Durability",
    type: "string",
    jsonPath: ".spec.durability",
    description: "What waits until the master's writes are durable.",
  },
  {
    name: "Lag",
    type: "string",
    jsonPath: ".status.lag",
    description: "The age of the oldest write that is not in the bucket yet.",
  },
  { name: "Age", type: "date", jsonPath: ".metadata.creationTimestamp" },
  {
    name: "Status",
    type: "string",
    jsonPath: ".status.phase",
    description: "The worst problem, or else what is in progress.",
  },
  {
    name: "Epoch",
    type: "integer",
    jsonPath: ".status.epoch",
    description: "The epoch of the primary.",
    priority: 1,
  },
  {
    name: "Successor",
    type: "string",
    jsonPath: ".status.successor.summary",
    description: "The standby that takes over first, or why there is none.",
    priority: 1,
  },
  { name: "Bucket", type: "string", jsonPath: ".spec.bucket.url", priority: 1 },
  ...runKinds.flatMap((kind) => [
    {
      name: kind === "backup" ? "Backup" : "Drill",
      type: "string",
      jsonPath: `.status.${kind}.state`,
      description: `Whether the ${kind}s work.`,
      priority: 1,
    },
    {
      name: `Last-${kind}`,
      type: "date",
      jsonPath: `.status.${kind}.lastSuccess.time`,
      description: `The time since the last ${kind} that succeeded.`,
      priority: 1,
    },
  ]),
];

/** Builds the OpenAPI schema of the whole resource, including the rules for its name. */
export function openApiSchema(): Structural {
  return {
    type: "object",
    description:
      "MetaMasterCluster runs a RocksDB-backed service with standbys, and replicates its databases through an object store.",
    required: ["spec"],
    properties: {
      apiVersion: { type: "string" },
      kind: { type: "string" },
      metadata: { type: "object" },
      spec: structural(spec),
      status: structural(status),
    },
    "x-kubernetes-validations": [
      {
        rule: `size(self.metadata.name) <= ${NAME_MAX}`,
        message: `metadata.name must have at most ${NAME_MAX} characters, because pods and Services get longer names made from it`,
      },
      {
        rule: "self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')",
        message:
          "metadata.name must consist of lower case letters, digits and '-', and start with a letter, because Services are named after it",
      },
    ],
  };
}

/**
 * Returns a copy of a schema in which the description of each field with a scalar default ends with
 * "Defaults to ...", because `kubectl explain` doesn't show defaults.
 */
function withDefaultsDescribed(node: Structural): Structural {
  const { description = "", default: value, properties, items } = node;
  const hasScalar = value !== undefined && typeof value !== "object";
  return {
    ...node,
    ...(hasScalar ? { description: `${description} Defaults to ${JSON.stringify(value)}.` } : {}),
    ...(properties === undefined
      ? {}
      : {
          properties: Object.fromEntries(
            Object.entries(properties).map(([name, child]) => [name, withDefaultsDescribed(child)]),
          ),
        }),
    ...(items === undefined ? {} : { items: withDefaultsDescribed(items) }),
  };
}

/** Builds the CustomResourceDefinition as an object that is ready for `kubectl apply`. */
export function customResourceDefinition(): Record<string, unknown> {
  return {
    apiVersion: "apiextensions.k8s.io/v1",
    kind: "CustomResourceDefinition",
    metadata: { name: `${PLURAL}.${GROUP}`, annotations: { "helm.sh/resource-policy": "keep" } },
    spec: {
      group: GROUP,
      scope: "Namespaced",
      names: {
        kind: KIND,
        listKind: `${KIND}List`,
        plural: PLURAL,
        singular: KIND.toLowerCase(),
        shortNames: [SHORT_NAME],
      },
      versions: [
        {
          name: VERSION,
          served: true,
          storage: true,
          additionalPrinterColumns: columns,
          subresources: {
            status: {},
            scale: {
              specReplicasPath: ".spec.replicas",
              statusReplicasPath: ".status.replicas",
              labelSelectorPath: ".status.selector",
            },
          },
          schema: { openAPIV3Schema: withDefaultsDescribed(openApiSchema()) },
        },
      ],
    },
  };
}
