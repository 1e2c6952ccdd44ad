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

test.each([
  [
    "east east east",
    "east west north",
    /^False PoorPlacement All members .* zone east.* north or west/,
  ],
  ["east east", "east west", /^False PoorPlacement/],
  ["east east west", "east west north", /^True/],
  ["east east east", "east east -", /^True/],
  ["east east -", "east west", /^True/],
  ["east", "east west", /^True/],
])("members in the zones %s, with nodes in %s", (ofMembers, ofNodes, expected) => {
  const members = zonesOf(ofMembers).map((zone, at) =>
    testMember(at, "Standby", { pod: { spec: { nodeName: `n${at}`, containers: [] } }, zone }),
  );
  const state = { spec: { replicas: members.length }, nodeZones: () => zonesOf(ofNodes) };
  expect(described(members, state)["Spread"]).toMatch(expected);
});

function zonesOf(text: string): (string | undefined)[] {
  return text.split(" ").map((zone) => (zone === "-" ? undefined : zone));
}
