import { readMeasurements } from "./measurements.ts";

// Prints the measurements of the scenarios and their goals at the end of `make e2e`. A missed goal is
// no failure, because the machine may be slow.

interface Interruptions {
  readonly interruptions: readonly { readonly ms: number }[];
}

interface Row {
  readonly what: string;
  readonly scenario: string;
  readonly goal: string;
  /** The highest value, in seconds or MB, that meets the goal. */
  readonly limit: number;
  readonly valuesOf: (measurement: never) => readonly number[];
}

interface NewMembers {
  readonly members: readonly { readonly readyMs: number; readonly restoreMs: number }[];
}

const seconds = ({ interruptions }: Interruptions): readonly number[] =>
  interruptions.length === 0 ? [0] : interruptions.map(({ ms }) => ms / 1000);

const rows: readonly Row[] = [
  {
    what: "new member, without its restore",
    scenario: "new members",
    goal: "2 s",
    limit: 2,
    valuesOf: ({ members }: NewMembers) =>
      members.map(({ readyMs, restoreMs }) => (readyMs - restoreMs) / 1000),
  },
  {
    what: "sidecar and watchdog, MB",
    scenario: "sidecars",
    goal: "200 MB",
    limit: 200,
    valuesOf: ({ megabytes }: { readonly megabytes: Readonly<Record<string, number>> }) =>
      Object.values(megabytes),
  },
  {
    what: "operator with 300 resources (make all-tests), MB",
    scenario: "300 resources",
    goal: "200 MB",
    limit: 200,
    valuesOf: ({ rssMb }: { readonly rssMb: number }) => [rssMb],
  },
];

const measurements = await readMeasurements();
// What `whileServing` has recorded.
const clientRows = measurements.flatMap(({ scenario, ...values }): Row[] => {
  if (!("goalMs" in values && "interruptions" in values)) return [];
  const limit = Number(values.goalMs) / 1000;
  return [{ what: scenario, scenario, goal: `${limit} s`, limit, valuesOf: seconds }];
});

for (const { what, scenario, goal, limit, valuesOf } of [...rows, ...clientRows]) {
  const measurement = measurements.find((each) => each.scenario === scenario);
  const values = measurement === undefined ? [] : valuesOf(measurement as never);
  const shown = values.map((each) => each.toFixed(limit > 20 ? 0 : 1)).join(", ");
  const missed = values.some((each) => each > limit) ? " MISSED" : "";
  console.log(
    `${what.padEnd(56)} ${(shown === "" ? "not measured" : shown).padEnd(20)} <= ${goal}${missed}`,
  );
}
