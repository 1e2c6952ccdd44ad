import { expect, test } from "@jest/globals";
import type { FileStat, FileSystem } from "../../../base/file-system.ts";
import { Seeded } from "../../../rocksdb/testing/seeded.ts";
import type { ShippedDatabase } from "../source/shipped-database.ts";
import { Witnesses } from "./witnesses.ts";

const ROOT = { uid: 0, gid: 0 };
const DIRECTORY: FileStat = {
  size: 0,
  modifiedNs: 0n,
  inode: 1n,
  device: 1n,
  links: 1,
  permissions: 0o700,
  owner: ROOT,
  kind: "directory",
};

/** Databases whose files have only sizes. `write` runs before each measurement. */
function survey(count: number, write: (sizes: Map<string, number>) => void) {
  const names = Array.from({ length: count }, (_, index) => `db${index}`);
  const files = names.flatMap((name) => [`${name}/000004.log`, `${name}/MANIFEST-000001`]);
  const sizes = new Map(files.map((path) => [path, 1]));
  const fs = {
    markNow: (path: string) => {
      write(sizes);
      return { size: sizes.get(path) ?? 0, ino: 1, mode: 0o700, mtimeMs: 0, ...ROOT };
    },
  } as FileSystem;

  const wal = { inode: 1n, access: { permissions: 0o700, owner: ROOT } };
  const databases = names.map((name) => ({
    name,
    location: { name, path: name },
    wals: { directory: name, get: () => wal },
  })) as unknown as ShippedDatabase[];
  const part = {
    manifest: { name: "MANIFEST-000001", size: 1, inode: 1n },
    wals: [{ number: 4, size: 1 }],
  };
  const others = names.map((name) => ({ path: name, local: name, stat: DIRECTORY }));
  const cut = { extraFiles: others, databases: new Map(names.map((name) => [name, part])) };
  return { sizes, witnesses: Witnesses.of(fs, { cut, databases, others })! };
}

const cells = [1, 2, 3, 20].flatMap((databases) => [2, 20, 60].map((share) => [databases, share]));

test.each(cells)(
  "with %i databases and a write before %i %% of all measurements, each cut was a state during its call",
  (databases = 0, percent = 0) => {
    const random = new Seeded(percent);
    let cuts = 0;
    for (let run = 0; run < 200; run++) {
      const states = new Set<string>();
      const { sizes, witnesses } = survey(databases, (all) => {
        if (random.below(100) >= percent) return;
        const name = random.below(100) === 0 ? "MANIFEST-000001" : "000004.log";
        const path = `db${random.below(databases)}/${name}`;
        all.set(path, all.get(path)! + 1);
        states.add([...all.values()].join());
      });

      const cut = new Map(sizes);
      for (let round = 0; round < 20; round++) {
        states.clear();
        states.add([...sizes.values()].join());
        const grown = witnesses.takeCut();
        if (grown === undefined) break;
        for (const { path, size } of grown) cut.set(path, size);
        expect(states).toContain([...cut.values()].join());
        cuts++;
      }
    }
    // With many databases and a master that never rests, there may be no instant.
    expect(cuts > 200 || databases * percent >= 400).toBe(true);
  },
);
