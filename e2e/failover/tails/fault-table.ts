import { randomInt } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { DETECTION_MS, type FaultyMachine, type Repair } from "./faulty-machine.ts";

export interface Roles {
  readonly primary: FaultyMachine;
  readonly successor: FaultyMachine;
  readonly third: FaultyMachine;
}

export interface MachineFault {
  readonly name: string;
  /** It lasts until rows are acknowledged without the machine. Otherwise it ends at any time. */
  readonly isLong: boolean;
  readonly strike: (roles: Roles) => Promise<readonly Repair[]>;
}

type Strike = (machine: FaultyMachine) => Promise<Repair>;

const POWER = "loses power";
const VOLUME = "is lost with its volume";

const ofAnyMember = {
  "is killed": (machine) => machine.kill(),
  "is frozen": (machine) => machine.freeze(),
  [POWER]: (machine) => machine.cutPower(),
  [VOLUME]: (machine) => machine.loseWithVolume(),
} satisfies Record<string, Strike>;

const ofPrimary = Object.entries<Strike>({
  ...ofAnyMember,
  "can't send to its standbys": (machine) => machine.cutOff("Out", "Standbys"),
  "can't receive from its standbys": (machine) => machine.cutOff("In", "Standbys"),
  "can send only to clients": (machine) => machine.cutOff("Out", "StandbysAndBucket"),
  "can receive only from clients": (machine) => machine.cutOff("In", "StandbysAndBucket"),
});

const primaryAlone = ofPrimary.flatMap(([event, strike]) =>
  [true, false].map((isLong): MachineFault => ({
    name: `the primary ${event}${isLong ? "" : ", briefly"}`,
    isLong,
    strike: async ({ primary }) => [await strike(primary)],
  })),
);

const successorAlone = Object.entries(ofAnyMember).map(([event, strike]): MachineFault => ({
  name: `the successor ${event}`,
  isLong: true,
  strike: async ({ successor }) => [await strike(successor)],
}));

/** The second fault comes before, during or after the drop. Two lost volumes need a person. */
const successorFirst = ([POWER, VOLUME] as const).flatMap((first) =>
  ofPrimary
    .filter(([event]) => first !== VOLUME || event !== VOLUME)
    .map(([event, strike]): MachineFault => ({
      name: `the successor ${first}, then the primary ${event}`,
      isLong: false,
      strike: async ({ primary, successor }) => {
        const repair = await ofAnyMember[first](successor);
        await sleep(randomInt(DETECTION_MS));
        return [repair, await strike(primary)];
      },
    })),
);

const powerOfAll = ([undefined, "primary", "successor", "third"] as const).map(
  (lost): MachineFault => ({
    name: `every member ${POWER}${lost === undefined ? "" : `, and the ${lost} ${VOLUME}`}`,
    isLong: false,
    strike: (roles) =>
      Promise.all(
        Object.values<FaultyMachine>({ ...roles }).map((machine) =>
          ofAnyMember[lost !== undefined && machine === roles[lost] ? VOLUME : POWER](machine),
        ),
      ),
  }),
);

export const machineFaults = [...primaryAlone, ...successorAlone, ...successorFirst, ...powerOfAll];

export const cutsPower = ({ name }: MachineFault): boolean => name.includes(POWER);
