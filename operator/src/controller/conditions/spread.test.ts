import { expect, test } from "@jest/globals";
import { testMember } from "../../testing/test-members.ts";
import { described } from "../../testing/test-status.ts";

test.each([
  ["a b c", undefined, /^True AsExpected/],
  ["a - -", "east", /^True AsExpected/],
  ["- - -", undefined, /^Unknown NotObserved No member has a node/],
  ["a b a", undefined, /^False PoorPlacement m-0 and m-2 share the node a/],
  ["a/east b/west c/west", "east", /^True AsExpected/],
  [
    "a/east b/west c/west",
    "eats",
    /^False PoorPlacement .* preferred zone .* They are in east, west\./,
  ],
  ["a b c", "east", /^False PoorPlacement .* preferred zone .* may not read nodes/],
])("members on the nodes %s, with the preferred zone %s", (places, preferredZone, expected) => {
  const members = places.split(" ").map((place, at) => {
    const [nodeName = "", zone] = place.split("/");
    const pod = nodeName === "-" ? {} : { spec: { nodeName, containers: [] } };
    return testMember(at, "Standby", { pod, zone });
  });
  const spec = { replicas: 3, primaryPlacement: { preferredZone } };
  expect(described(members, { spec })["Spread"]).toMatch(expected);
});
