import { test } from "@jest/globals";
import { simulate, type SimulationOptions } from "../simulation.ts";

// `make sim` covers the other cells of the tables.

async function run(options: SimulationOptions): Promise<void> {
  const { violation, recent } = await simulate(options);
  if (violation !== undefined) throw new Error(recent.join("\n"), { cause: violation });
}

test.each([
  "SidecarCrash,Hot,Log,None",
  "SidecarCrash,BothDie,Lease,Standby",
  "SidecarCrash,Behind,Log,None",
  "MasterCrash,Hot,Lease,Standby",
  "Outage,Hot,Log,Standby",
  "ReloadAtRelease,Log,Standby",
  "ReloadAtPromotion,Lease,Standby",
  "SidecarCrash,Slow,Log,Standby",
  "CrashUnshipped,Bucket",
  "MasterCrash,BothCold,Lease,Standby",
  "SidecarCrash,BothCold,Log,None",
  "SidecarCrash,OneCold,Log,None",
  "ShortCatchUp,Log,Standby",
  "LongCatchUp,Lease,Standby",
  "ReloadAfterCrash,Lease,Standby",
])("the member that can serve soonest becomes primary (%s)", (cell) =>
  run({ seed: 1, scenario: "Handover", cell: cell.split(",") }),
);

test.each(["Protected,Standby,During,Machine,Log", "Protected,Bucket,After,Crash,Lease"])(
  "a successor with all acknowledged writes doesn't wait after a stall (%s)",
  (cell) => run({ seed: 1, scenario: "StalledStore", cell: cell.split(",") }),
);

test("a short stall doesn't lengthen the wait of a standby that can't be the successor", () =>
  run({ seed: 1, scenario: "StalledStore", cell: ["None", "During", "Crash", "Log"] }));

test("a request that hangs as the primary crashes is no outage", () =>
  run({ seed: 1, scenario: "StalledStore", cell: ["OneRequest", "Crash", "Async", "Standby"] }));

test.each([
  "FrozenSidecar,Away,Long,Serving,OnReply,Standby,Lease",
  "FrozenMachine,Away,Long,Starting,OnSync,None,Log",
  "CutOff,Away,Long,Starting,OnReply,Bucket,Lease",
  "Mute,Away,Short,Serving,OnSync,Standby,Log",
  "Mute,Ready,Short,Serving,OnReply,None,Lease",
  "FrozenSidecar,Ready,Short,Serving,OnReply,Standby,Log",
])("a paused master continues unless another member has taken over (%s)", (cell) =>
  run({ seed: 1, scenario: "Pause", cell: cell.split(",") }),
);
