import { expect, test } from "@jest/globals";
import { testCluster } from "../../testing/test-cluster.ts";
import { testMember } from "../../testing/test-members.ts";
import { spread } from "./spread.ts";

test.each([
  ["a b c", undefined, /^True SeparateNodes/],
  ["a - -", "east", /^True SeparateNodes/],
  ["- - -", undefined, /^Unknown NotScheduled/],
  ["a b a", undefined, /^False SharedNode m-0 and m-2 share the node a/],
  ["a/east b/west c/west", "east", /^True SeparateNodes/],
  ["a/east b/west c/west", "eats", /^False NotInPreferredZone .* They are in east, west\./],
  ["a b c", "east", /^False NotInPreferredZone .* may not read nodes/],
])("members on the nodes %s, with the preferred zone %s", (places, preferredZone, expected) => {
  const members = places.split(" ").map((place, at) => {
    const [nodeName = "", zone] = place.split("/");
    const pod = nodeName === "-" ? {} : { spec: { nodeName, containers: [] } };
    return testMember(at, "Standby", { pod, zone });
  });
  const cluster = testCluster({ primaryPlacement: { preferredZone } });
  const value = spread({ cluster, members });
  expect(`${value.status} ${value.reason} ${value.message}`).toMatch(expected);
});
