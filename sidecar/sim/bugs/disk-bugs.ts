import { ParsedManifests } from "../../src/replica/disk/database/parsed-manifests.ts";
import { PrimaryState } from "../../src/replica/disk/primary-state.ts";
import { BucketVerifier } from "../../src/replica/verify/bucket-verifier.ts";
import { HistoryGuard } from "../../src/replica/ship/source/history-guard.ts";
import { DiskVerifier } from "../../src/replica/verify/disk-verifier.ts";
import { withDamage } from "../draw-profile.ts";
import { patched } from "./patching.ts";
import { onlyFaults, type PlantedBug } from "./planted-bug.ts";

/** Members don't verify the tables on their disks. */
export function neverVerifyTables(): PlantedBug {
  return {
    adjust: (profile) => withDamage(onlyFaults(profile, { flipByte: 5, crash: 1, power: 1 })),
    install: () => patched(DiskVerifier.prototype, "run", () => () => Promise.resolve()),
  };
}

/** The files are not compared with the log before a master restarts. */
export function restartWithoutCheck(): PlantedBug {
  return {
    scenario: "Damage",
    cell: (cell) => ({ ...cell, file: "Wal", place: "Primary", event: "MasterRestart" }),
    replication: (deps) => ({ ...deps, checkBeforeRestart: () => Promise.resolve() }),
  };
}

/** A master that has opened with less than the log has is not stopped. */
export function trustOpenedDatabase(): PlantedBug {
  return {
    scenario: "Damage",
    cell: (cell) => ({ ...cell, file: "Wal", place: "Opening", event: "Switchover" }),
    install: () => {
      const undoRead = patched(HistoryGuard.prototype, "read", () => () => true);
      const undoCheck = patched(
        HistoryGuard.prototype,
        "detectAnotherDatabase",
        () => async () => false,
      );
      return () => {
        undoCheck();
        undoRead();
      };
    },
  };
}

/** What was parsed of a MANIFEST is used although the file has other bytes now. */
export function trustParsedManifest(): PlantedBug {
  return {
    scenario: "Damage",
    cell: (cell) => ({ ...cell, file: "Manifest", place: "Primary" }),
    install: () => patched(ParsedManifests.prototype, "beginsWith", () => async () => true),
  };
}

/** The primary only lists the objects in the bucket, and never reads them. */
export function trustListedObjects(): PlantedBug {
  return {
    scenario: "Damage",
    cell: () => ({ file: "Table", fault: "Bit", place: "Bucket", event: "Restore" }),
    install: () => patched(BucketVerifier.prototype, "check", () => () => Promise.resolve()),
  };
}

/** A primary doesn't save its state, so its next start reads the log since the last snapshot. */
export function rejoinByReadingTheLog(): PlantedBug {
  return {
    scenario: "Rejoin",
    install: () => patched(PrimaryState.prototype, "save", () => () => Promise.resolve()),
  };
}
