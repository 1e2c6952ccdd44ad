import type { Profile, SuccessorPlan, SuccessorScript } from "../profile.ts";
import { withScript } from "../successor/successor-profile.ts";
import type { PlantedBug } from "./planted-bug.ts";

/** For a bug that needs this script of scenario `Successor`. `change` is applied last. */
export function inScript(
  script: SuccessorScript,
  plan: Partial<SuccessorPlan> = {},
  change: (profile: Profile) => Partial<Profile> = () => ({}),
): PlantedBug {
  return {
    scenario: "Successor",
    adjust: (drawn) => {
      const { successor, master, ...rest } = withScript(drawn, script);
      const process = { ...master.process, writeEveryMs: 40, barrierShare: 1 };
      const profile: Profile = {
        ...rest,
        members: 3,
        master: { ...master, process },
        ...(successor && {
          successor: { ...successor, waitFor: "Standby", placement: "Nodes", ...plan },
        }),
      };
      return { ...profile, ...change(profile) };
    },
  };
}
