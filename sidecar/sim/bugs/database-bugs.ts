import { InheritedDatabases } from "../../src/replica/ship/source/inherited-databases.ts";
import { patched } from "./patching.ts";
import type { PlantedBug } from "./planted-bug.ts";

/** A database at a new path is shipped although the master has not opened an older one. */
export function acceptAnyDatabase(): PlantedBug {
  return {
    scenario: "Databases",
    install: () => patched(InheritedDatabases.prototype, "admit", () => async () => true),
  };
}

/** The removal of a database is shipped although the master has never opened it. */
export function shipAnyRemoval(): PlantedBug {
  return {
    scenario: "Databases",
    install: () => patched(InheritedDatabases.prototype, "keepsDatabase", () => () => false),
  };
}
