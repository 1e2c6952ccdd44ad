import { expect, test } from "@jest/globals";
import { testCluster } from "../../testing/test-cluster.ts";
import { podTemplate } from "../stateful-set.ts";

const template = {
  spec: {
    initContainers: [{ name: "migrate", image: "tools:1", imagePullPolicy: "Never" }],
    containers: [
      {
        name: "master",
        image: "db:latest",
        imagePullPolicy: "Always",
        ports: [{ containerPort: 1 }],
      },
      { name: "exporter", image: "exporter:1", imagePullPolicy: "Always" },
    ],
  },
};

/** Describes each container of the pod in its order: name, image, pull policy and startup probe. */
function containersOf(spec: object): string[] {
  const cluster = testCluster({ template, masterContainer: "master", ...spec });
  const pod = podTemplate(cluster, { image: "own", restartedAt: undefined }).spec;
  return [...(pod?.initContainers ?? []), ...(pod?.containers ?? [])].map((each) =>
    [each.name, each.image, each.imagePullPolicy, each.startupProbe?.httpGet?.path]
      .filter(Boolean)
      .join(" "),
  );
}

test("with HoldStart, the images for a start are pulled after the sidecar, and before the gate", () => {
  expect(containersOf({ gate: "HoldStart" })).toEqual([
    "metamaster-watchdog own",
    "metamaster own /livez",
    "metamaster-image-0 tools:1 Never",
    "metamaster-image-1 db:latest Always /v1/gate",
    "migrate tools:1 Never",
    "master db:latest IfNotPresent",
    "exporter exporter:1 Always",
  ]);
});

test.each([
  [{ gate: "HoldProcess" }, "own"],
  [{ gate: "HoldStart", sidecar: { image: "older" } }, "older"],
])("with %j, the sidecar has the gate, and the policies stay", (spec, image) => {
  expect(containersOf(spec).slice(1, 4)).toEqual([
    `metamaster ${image} /v1/gate`,
    "migrate tools:1 Never",
    "master db:latest Always",
  ]);
});
