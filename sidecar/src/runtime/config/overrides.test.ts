import { expect, test } from "@jest/globals";
import { fromEnvironment } from "./overrides.ts";
import { settingsBelow } from "./schema-walk.ts";

const settings = settingsBelow().map(({ path }) => path);

function variableOf(setting: string): string {
  return `METAMASTER_${setting.replaceAll(/\.|(?=[A-Z])/g, "_").toUpperCase()}`;
}

/** Returns the names of the Services that are most like a setting, as variables spell them. */
function similarServices(): string[] {
  const names = settings.flatMap((setting) => {
    const words = variableOf(setting).split("_");
    return words.map((_word, index) => words.slice(0, index + 1).join("_"));
  });
  return [...new Set(names)];
}

// The kubelet's variables: pkg/kubelet/envvars/envvars.go in Kubernetes.
test.each([
  ["SERVICE_HOST", "10.0.0.1"],
  ["SERVICE_PORT", "80"],
  ["SERVICE_PORT_HTTP", "80"],
  ["SERVICE_PORT_MY_DIRECTORY", "80"],
  ["PORT", "tcp://10.0.0.1:80"],
  ["PORT_80_TCP", "tcp://10.0.0.1:80"],
  ["PORT_80_UDP", "udp://10.0.0.1:80"],
  ["PORT_80_SCTP", "sctp://10.0.0.1:80"],
  ["PORT_80_TCP_PROTO", "tcp"],
  ["PORT_80_TCP_PORT", "80"],
  ["PORT_80_TCP_ADDR", "10.0.0.1"],
])("the variable %s of a Service is neither a setting nor a mistake", (suffix, value) => {
  const variables = similarServices().map((service) => [`${service}_${suffix}`, value] as const);
  expect(fromEnvironment(Object.fromEntries(variables))).toEqual({ overrides: [], problems: [] });
});

test("no setting's variable is mistaken for that of a Service", () => {
  const environment = Object.fromEntries(settings.map((setting) => [variableOf(setting), "1"]));
  const { overrides } = fromEnvironment(environment);
  expect(overrides.map(({ path }) => path.join("."))).toEqual(settings);
});
