import type { SeededRandom } from "../environment/seeded-random.ts";
import type { MasterProfile } from "./model-profile.ts";

interface Places {
  /** The first database, and the second one if the master has two. "" is the data directory. */
  readonly paths: readonly [string, string];
  /** The first database's `wal_dir`. Without it, `masterProfile` decides whether there is one. */
  readonly walPath?: string;
}

/** Where the databases are. In all but the first, one directory's path begins with another's. */
const databaseLayouts = {
  Apart: { paths: ["db0", "db1"] },
  DataDirectory: { paths: ["", "db1"] },
  SecondInDataDirectory: { paths: ["db0", ""] },
  WalInDataDirectory: { paths: ["db0", "db1"], walPath: "" },
  Nested: { paths: ["db0", "db0/db1"] },
  InWalDirectory: { paths: ["db0/db", "db0/db1"], walPath: "db0" },
  SimilarNames: { paths: ["db", "db2"], walPath: "db-wal" },
} as const satisfies Record<string, Places>;

export type DatabaseLayout = keyof typeof databaseLayouts;

export const layoutNames = Object.keys(databaseLayouts) as DatabaseLayout[];

export function drawLayout(random: SeededRandom): DatabaseLayout {
  if (random.chance(0.7)) return "Apart";
  return random.chance(0.4) ? "DataDirectory" : random.pick(layoutNames.slice(2));
}

/** Moves the databases, and changes nothing else. */
export function withLayout(master: MasterProfile, layout: DatabaseLayout): MasterProfile {
  const { workload } = master;
  const places: Places = databaseLayouts[layout];
  const absolute = (path: string): string =>
    path === "" ? workload.dataDirectory : `${workload.dataDirectory}/${path}`;
  const databases = workload.databases.map((database, index) => {
    const path = absolute(places.paths[index === 0 ? 0 : 1]);
    const walPath =
      index === 0 && places.walPath !== undefined
        ? absolute(places.walPath)
        : path + database.walPath.slice(database.path.length);
    return { ...database, path, walPath };
  });
  return { ...master, workload: { ...workload, databases } };
}
