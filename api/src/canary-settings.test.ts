import { expect, test } from "@jest/globals";
import { canarySettingsIn } from "./canary-settings.ts";

const KEY = "metamaster.io/canary";

test("the settings are read from the pod's annotation", () => {
  const settings = { fallback: "m-0", timeoutSeconds: 5, ports: [9500] };
  expect(canarySettingsIn({ [KEY]: JSON.stringify(settings) })).toEqual(settings);
});

test.each([undefined, {}, { [KEY]: "{" }, { [KEY]: '{"fallback":"m-0"}' }])(
  "a pod with the annotations %j is no canary",
  (annotations) => {
    expect(canarySettingsIn(annotations)).toBeUndefined();
  },
);
