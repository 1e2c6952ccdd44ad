import type { ReadEntry } from "../../src/log/format/entry.ts";
import { Strays } from "../../src/log/strays.ts";
import { RepeatedFailures } from "../../src/member/failures/repeated-failures.ts";
import { TableKeys } from "../../src/replica/ship/checkpoint/table-keys.ts";
import { withBrokenMember, withControlPlanes } from "../draw-profile.ts";
import { overriding, patched } from "./patching.ts";
import { onlyFaults, type PlantedBug } from "./planted-bug.ts";

/** The key of a table ends with the sha256 of its content. */
export function nameByDigest(): PlantedBug {
  return {
    install: () =>
      patched(
        TableKeys.prototype,
        "keyFor",
        (real) =>
          function of(this: TableKeys, file) {
            return `${real.call(this, file)}-${file.sha256}`;
          },
      ),
  };
}

/** An object is ours if it has one of our names. */
export function trustObjectNames(): PlantedBug {
  return {
    adjust: (profile) => ({ ...onlyFaults(profile, { crash: 3, wipe: 1 }), strayObjects: true }),
    install: () => patched(Strays.prototype, "inspect", () => async () => "ours" as const),
  };
}

/** Every failure counts as the first one. */
export function forgetFailures(): PlantedBug {
  return {
    adjust: (profile) => withBrokenMember(onlyFaults(profile, { switchover: 1 })),
    install: () => {
      const { prototype } = RepeatedFailures;
      const undo = [
        patched(prototype, "has", () => () => false),
        patched(prototype, "add", () => () => ({ action: "Resync", pauseMs: 0 })),
      ];
      return () => undo.forEach((each) => each());
    },
  };
}

function withoutSettings(entry: ReadEntry | undefined): ReadEntry | undefined {
  return entry && { ...entry, header: { ...entry.header, settings: undefined } };
}

/** A standby assumes that the primary has its own type of election. */
export function ignorePrimarySettings(): PlantedBug {
  return {
    scenario: "ControlPlanes",
    adjust: withControlPlanes,
    reader: (reader) =>
      overriding(reader, {
        next: async (position, signal) => withoutSettings(await reader.next(position, signal)),
        read: async (slot, signal) => withoutSettings(await reader.read(slot, signal)),
      }),
  };
}
